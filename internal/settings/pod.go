package settings

import (
	"cmp"
	"os"
	"slices"
	"strings"
)

// This file finds the domain of the Kubernetes cluster in which this process runs.

// DefaultPodDomain is the domain of most Kubernetes clusters.
const DefaultPodDomain = "cluster.local"

// PodDomain returns the cluster's domain, without a final dot. It reads the file resolvConf, or /etc/resolv.conf if that
// is empty. Outside of a pod, it returns [DefaultPodDomain].
//
// The kubelet begins the search list with NAMESPACE.svc.DOMAIN and svc.DOMAIN; see
// https://kubernetes.io/docs/concepts/services-networking/dns-pod-service/.
func PodDomain(resolvConf string) string {
	text, _ := os.ReadFile(cmp.Or(resolvConf, "/etc/resolv.conf")) // without the file, this is no pod
	search := searchList(string(text))
	for _, name := range search {
		// Cut off the namespace first, because it may be called svc.
		_, parent, _ := strings.Cut(name, ".")
		if domain, ok := strings.CutPrefix(parent, "svc."); ok && slices.Contains(search, parent) {
			return domain
		}
	}
	return DefaultPodDomain
}

// searchList returns the names on the last search line, which overrides earlier ones.
func searchList(resolvConf string) (names []string) {
	for line := range strings.Lines(resolvConf) {
		if words := strings.Fields(line); len(words) > 0 && words[0] == "search" {
			names = words[1:]
		}
	}
	for i, name := range names {
		names[i] = strings.TrimSuffix(name, ".")
	}
	return names
}
