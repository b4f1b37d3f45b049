// Package fromurl builds strategies from URLs, so that the same program can find its nodes one way on a laptop and
// another way in production.
//
//	topologies, err := fromurl.Topologies(os.Getenv("LIBCLUSTER_TOPOLOGY"), map[string]fromurl.Parser{
//		"kubernetes": fromurl.Fields(kubernetes.Strategy{PortName: "cluster"}),
//		"local":      fromurl.Fields(local.Strategy{}),
//	})
//
// LIBCLUSTER_TOPOLOGY=kubernetes://prod/web-nodes then finds the pods of a Service, and LIBCLUSTER_TOPOLOGY=local://
// finds processes on the same machine. Only the strategies that you name are compiled into your program.
//
// # URLs
//
// With [Fields], a URL sets some of a strategy's fields, and the others keep the values that you gave them. For the
// built-in strategies, URLs look like this:
//
//	static://10.0.0.1,10.0.0.2:4371
//	hostsfile:///etc/cluster/hosts
//	local://CLUSTER
//	gossip://CLUSTER?broadcastonly=true
//	dns://web.internal:4371?complete=true
//	kubernetes-dns://SERVICE
//	kubernetes-dns://NAMESPACE/SERVICE?srv=true
//	kubernetes://NAMESPACE/SERVICE?portname=cluster
//	rancher://?service=SERVICE
//	sqltable://CLUSTER?table=TABLE
//
// Every part is optional, but a static list can't be empty. To run alone, use static://127.0.0.1. Parameters are named
// after the url tags of the strategy's fields, and may contain underscores, as in broadcast_only. Schemes, parameter
// names, and keywords such as true or pods are case-insensitive. Lists are separated by commas, and empty items are
// ignored, as are spaces and quotes around a value. Durations need a unit, as in 5s.
//
// A variable that wasn't expanded, such as ${STAGE}, is an error, so write a real dollar sign as %24. A URL can't set
// secrets or turn off security.
//
// # Several topologies
//
// [Topologies] accepts several URLs, separated by spaces, semicolons, or commas. To name a topology, put the name and
// an equals sign before its URL:
//
//	LIBCLUSTER_TOPOLOGY="web=dns://web.internal jobs=dns://jobs.internal static://10.0.0.9"
//
// # Your own strategies
//
// Any function can be a [Parser], such as one that opens the database named in the URL.
//
// [Fields] works with any strategy that's a struct, but not with a pointer to one. A URL can set only exported fields
// that have a url tag:
//
//	Timeout time.Duration `url:"timeout"`      // ?timeout=5s
//	Region  string        `url:"region,host"`  // ?region=eu, or scheme://eu
//	Service string        `url:"service,path"` // ?service=web, or scheme://eu/web
//
// With the options "path,default", scheme://web sets the path instead of the host. A field can be a string, bool, int,
// time.Duration, []string, encoding.TextUnmarshaler, or a pointer to one of those.
package fromurl

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/settings"
	"github.com/libcluster-go/cluster/strategy"
)

// A Parser builds a strategy from a whole URL. It gets the URL as a string, because package net/url rejects lists such
// as static://a:4370,[::1].
type Parser func(rawURL string) (strategy.Strategy, error)

// Parse calls the parser for the scheme of rawURL, and validates the strategy it returns. The keys of parsers are
// lowercase schemes. If there's no parser for the scheme, the error lists the valid ones. Validation errors name the
// URL's parameters rather than the strategy's fields.
func Parse(rawURL string, parsers map[string]Parser) (strategy.Strategy, error) {
	entries := splitList(rawURL)
	if len(entries) > 1 {
		return nil, fmt.Errorf("fromurl: got %d URLs; want one, unless the program uses fromurl.Topologies", len(entries))
	}

	s, err := entries[0].parse(parsers)
	if err != nil {
		return nil, fmt.Errorf("fromurl: %w", err)
	}
	return s, nil
}

// Topologies parses one or more strategy URLs and returns a topology for each. A URL without a name is named after its
// scheme: "dns", then "dns-2", and so on. The error covers every invalid topology.
func Topologies(list string, parsers map[string]Parser) ([]cluster.Topology, error) {
	entries := splitList(list)
	taken := map[string]bool{}
	for _, e := range entries {
		if e.name != "" && taken[e.name] {
			return nil, fmt.Errorf("fromurl: two topologies are called %q; want a different name for each", e.name)
		}
		taken[e.name] = true
	}

	var topologies []cluster.Topology
	var errs []error
	for i, e := range entries {
		s, err := e.parse(parsers)
		if err != nil {
			if len(entries) > 1 {
				err = fmt.Errorf("topology %d of %d: %w", i+1, len(entries), err)
			}
			errs = append(errs, fmt.Errorf("fromurl: %w", err))
		}

		if e.name == "" {
			e.name = unusedName(e.scheme(), taken)
			taken[e.name] = true
		}
		topologies = append(topologies, cluster.Topology{Name: e.name, Strategy: s})
	}

	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	return topologies, nil
}

func unusedName(scheme string, taken map[string]bool) string {
	name := scheme
	for i := 2; taken[name]; i++ {
		name = fmt.Sprintf("%s-%d", scheme, i)
	}
	return name
}

// An entry is a URL and the name before it, which may be empty.
type entry struct{ name, url string }

// splitList splits a list of strategy URLs, each with an optional name, into at least one entry. The separators also
// occur inside of URLs, so they count only before a scheme.
func splitList(list string) []entry {
	const separators = " \t\r\n;,"
	start := regexp.MustCompile(`(?:^|[` + separators + `]+)(?:([\w.-]+)=)?([A-Za-z][\w+.-]*://)`)
	list = strings.Trim(settings.Trim(list), separators)

	matches := start.FindAllStringSubmatch(list, -1)
	between := start.Split(list, -1)

	var entries []entry
	if between[0] != "" || len(matches) == 0 {
		entries = append(entries, entry{url: between[0]}) // parse reports what is wrong with it
	}
	for i, match := range matches {
		entries = append(entries, entry{name: match[1], url: match[2] + between[i+1]})
	}
	return entries
}

func (e entry) scheme() string {
	scheme, _, _ := strings.Cut(e.url, "://")
	return strings.ToLower(scheme)
}

func (e entry) parse(parsers map[string]Parser) (strategy.Strategy, error) {
	parse := parsers[e.scheme()]
	if parse == nil {
		valid := strings.Join(slices.Sorted(maps.Keys(parsers)), ":// or ") + "://"
		if e.url == "" {
			return nil, fmt.Errorf("the URL is empty, perhaps because LIBCLUSTER_TOPOLOGY isn't set; want one that begins with %s", valid)
		}
		start := regexp.MustCompile(`^[^:]*:?/*`).FindString(e.url) // the rest may have a password
		return nil, fmt.Errorf("the URL begins with %.20q; want %s", start, valid)
	}

	s, err := parse(e.url)
	if err != nil {
		return nil, err
	}
	if v, ok := s.(strategy.Validator); ok {
		if err := v.Validate(); err != nil {
			return nil, fmt.Errorf("%s:// URL: %w", e.scheme(), inURLTerms(s, err))
		}
	}
	return s, nil
}
