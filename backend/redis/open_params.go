package redis

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// misjoinedParam matches one of setParam's parameters that follows a wrong separator, such as &amp;
// or a second question mark. go-redis would take the parameter for a part of another value, and the
// locks would be unguarded.
var misjoinedParam = regexp.MustCompile(`(?i)[^&_](quarantine|unguarded|replicas|max[_-]?ttl)=`)

// withParams moves this package's parameters from the URLs into the options. It returns an updated
// copy of o, and the URLs without those parameters.
func (o *Options) withParams(urls []string) (*Options, []string, error) {
	opts := *cmp.Or(o, &Options{})
	urls = slices.Clone(urls)
	for i, u := range urls {
		urls[i] = strings.Clone(u) // the client keeps substrings of the URL
		base, query, _ := strings.Cut(strings.TrimSpace(u), "?")
		if match := misjoinedParam.FindStringSubmatch(query); match != nil {
			return nil, nil, invalidURL(i, "has a parameter "+match[1]+" that is not separated from the one before by &")
		}
		// Refuse a malformed query, since go-redis would silently drop the parameter.
		if _, err := url.ParseQuery(query); err != nil {
			reason := "has a parameter that can't be read: separate parameters by &, and write a ; as %3B and a % as %25"
			return nil, nil, invalidURL(i, reason)
		}
		var others []string
		params := strings.Split(query, "&")
		for _, param := range params {
			name, value, _ := strings.Cut(param, "=")
			known, err := opts.setParam(name, value)
			switch {
			case err != nil:
				return nil, nil, invalidURL(i, fmt.Sprintf("has a parameter %s that %v", name, err))
			case !known:
				others = append(others, param)
			}
		}
		if len(others) < len(params) {
			urls[i] = base + "?" + strings.Join(others, "&")
		}
	}
	return &opts, urls, nil
}

func invalidURL(i int, reason string) error {
	return &backend.InvalidError{Field: fmt.Sprintf("urls[%d]", i), Reason: reason}
}

// setParam sets the option that the URL parameter name stands for, and reports whether there is
// such an option. Its error does not repeat the value, which may be a piece of a password.
func (o *Options) setParam(name, value string) (known bool, err error) {
	switch name {
	case "quarantine", "unguarded":
		on, err := strconv.ParseBool(value)
		if err != nil {
			return true, errors.New("is neither true nor false")
		}
		if name == "unguarded" {
			return true, setOnce(&o.Unguarded, on)
		}
		return true, setOnce(&o.Quarantine, on)
	case "replicas":
		n, err := strconv.Atoi(value)
		if err != nil || n < 0 {
			return true, errors.New("is not a valid number of replicas")
		}
		return true, setOnce(&o.Replicas, n)
	case "max_ttl":
		d, err := time.ParseDuration(value)
		if err != nil || backend.ValidateTTL(d) != nil {
			return true, errors.New("is not a valid TTL, such as 10s")
		}
		return true, setOnce(&o.MaxTTL, d)
	}
	return false, nil
}

// setOnce sets an option. It refuses to change an option that is set already, since either value
// may be the one that keeps locks safe.
func setOnce[T comparable](option *T, value T) error {
	var unset T
	if *option != unset && *option != value {
		return errors.New("contradicts another parameter or option")
	}
	*option = value
	return nil
}
