// Package status_test opens the status page and examples/chat in headless Chromium.
package status_test

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
)

// launch starts a browser.
func launch(t *testing.T) context.Context {
	t.Helper()
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox,
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true))
	ctx, cancel := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	if err := chromedp.Do(ctx); err != nil {
		t.Fatalf("can't start Chromium: %v", err)
	}
	return ctx
}

type screen struct {
	scheme string // light or dark
	width  int64
}

// A page is a tab of the browser. It records errors and forbidden behavior of the page.
type page struct {
	*testing.T

	ctx   context.Context
	close context.CancelFunc

	mu     sync.Mutex
	faults []string
}

// open opens a page, which must load nothing from other addresses.
func open(t *testing.T, browser context.Context, url string, s screen) *page {
	t.Helper()
	p := &page{T: t}
	p.ctx, p.close = chromedp.NewContext(browser, chromedp.WithListener(func(event any) {
		switch e := event.(type) {
		case *runtime.EventExceptionThrown:
			p.fault((&chromedp.ExceptionError{ExceptionDetails: e.ExceptionDetails}).Error())
		case *network.EventRequestWillBeSent:
			to := withoutPassword(e.Request.URL)
			if !strings.HasPrefix(to, withoutPassword(url)) && !strings.HasPrefix(to, "data:") {
				p.fault("a request to " + to)
			}
		}
	}))
	t.Cleanup(p.close)
	scheme := &emulation.MediaFeature{Name: "prefers-color-scheme", Value: s.scheme}
	p.do(
		chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
			_, err := chromedp.Call(ctx, emulation.SetEmulatedMedia,
				emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{scheme}})
			return err
		}),
		chromedp.EmulateViewport(s.width, 800),
		chromedp.Navigate(url),
	)
	return p
}

func withoutPassword(url string) string {
	return regexp.MustCompile(`^http://[^/]*@`).ReplaceAllString(url, "http://")
}

func (p *page) fault(what string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.faults = append(p.faults, what)
}

func (p *page) do(steps ...chromedp.Action[chromedp.Void]) {
	p.Helper()
	defer time.AfterFunc(time.Minute, p.close).Stop() // a step would wait forever for a missing element
	if err := chromedp.Do(p.ctx, steps...); err != nil {
		p.Fatal(err)
	}
}

// evaluate returns the value of a JavaScript expression.
func evaluate[T any](p *page, expression string) T {
	p.Helper()
	v, err := chromedp.Run(p.ctx, chromedp.Evaluate[T](expression))
	if err != nil {
		p.Fatal(err)
	}
	return v
}

// await waits until a JavaScript expression is true.
func (p *page) await(what, expression string) {
	p.Helper()
	if err := chromedp.Do(p.ctx, chromedp.Poll[chromedp.Void](expression, chromedp.WithPollingTimeout(20*time.Second))); err != nil {
		p.Fatalf("%q isn't shown (%v), but\n%s", what, err, evaluate[string](p, "document.body.innerText"))
	}
}

// check reports the page's errors, and writes a screenshot to the directory
// CLUSTER_SCREENSHOTS if that is set.
func (p *page) check(name string) {
	p.Helper()
	if evaluate[bool](p, "document.documentElement.scrollWidth > innerWidth") {
		p.Errorf("%s: the page is wider than the screen", name)
	}
	if dir := os.Getenv("CLUSTER_SCREENSHOTS"); dir != "" {
		picture, err := chromedp.Run(p.ctx, chromedp.FullScreenshot(100))
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name+".png"), picture, 0o600)
		}
		if err != nil {
			p.Error(err)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, f := range p.faults {
		p.Errorf("%s: %s", name, f)
	}
}
