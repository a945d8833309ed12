package backends

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/distmutex/distmutex/backend"
)

// parsedURL contains the unescaped parts of a URL. Package url is no use here: it refuses lists of
// hosts, and its errors quote the URL, which may contain a password.
type parsedURL struct {
	origin         string
	scheme         string
	user, password string
	hosts          string // the text as written, with its escapes
	path           string // without the first slash
	params         map[string]string

	// misjoinedParams lists what look like parameter names inside the path or inside another
	// parameter's value. They suggest that the URL has a wrong separator.
	misjoinedParams []string
}

func (l parsedURL) errorf(format string, args ...any) error {
	return configErrorf(l.origin, format, args...)
}

// asConfigError converts a backend's *InvalidError into an *Error about the URL.
func (l parsedURL) asConfigError(err error) error {
	if invalid, ok := errors.AsType[*backend.InvalidError](err); ok {
		return l.errorf("the %s %s", strings.ToLower(invalid.Field), invalid.Reason)
	}
	return err
}

// parseURL parses the only URL of a store that has no quorum.
func (c Config) parseURL() (l parsedURL, err error) {
	l.origin = c.urls[0].origin
	scheme, rest, _ := strings.Cut(c.urls[0].value, "://")
	if err := c.checkURL(); err != nil {
		return l, err
	}
	end := strings.IndexAny(rest+"/", "/?")
	authority, tail := rest[:end], rest[end:]
	if strings.ContainsAny(authority, ":@") && strings.Contains(withoutFreeText(tail), "@") {
		// Reject the URL, since its password may contain an unescaped / or ?. Part of the password
		// would then be parsed as a host or a path, and could appear in an error.
		return l, l.errorf("the URL has an @ after its host: write it as %%40, and a / or ? in a password as %%2F or %%3F")
	}
	at := strings.LastIndexByte(authority, '@')
	l.scheme, l.hosts = scheme, authority[at+1:]
	l.user, l.password, _ = strings.Cut(authority[:max(at, 0)], ":")
	return l, l.parseTail(strings.TrimPrefix(tail, "/"))
}

// parseURLWithParams is like parseURL, but refuses all parameters except the given ones.
func (c Config) parseURLWithParams(names ...string) (parsedURL, error) {
	l, err := c.parseURL()
	return l, cmp.Or(err, l.allowOnlyParams(names...))
}

// freeTextParam matches query parameters whose values often contain a legitimate @, so that the @
// is not mistaken for the end of a password. A password itself is unlikely to match this pattern.
var freeTextParam = regexp.MustCompile(`([?&](user|dbname|password|sslpassword|(fallback_)?application_name|options|passfile|sslcert|sslkey)=)[^&]*`)

func withoutFreeText(u string) string { return freeTextParam.ReplaceAllString(u, "$1") }

// checkURL checks that there is only one URL, and that it has no invisible characters and no #.
func (c Config) checkURL() error {
	switch u := c.urls[0]; {
	case len(c.urls) > 1:
		return configErrorf(c.urls[1].origin, "%s takes one URL, since only Redis servers make a quorum", c.kind.prefix())
	case !utf8.ValidString(u.value) || strings.ContainsFunc(u.value, func(r rune) bool { return !unicode.IsPrint(r) }):
		return configErrorf(u.origin, "the URL has an invisible character, or is not UTF-8: retype it, or write the bytes as %%XX")
	case strings.Contains(u.value, "#"):
		return configErrorf(u.origin, "a # would cut the URL short: write %%23")
	}
	return nil
}

// misjoinedParam matches "name=" after a wrong separator. It also matches "-c name=", which is
// valid in PostgreSQL's options, so that the caller can skip that case.
var misjoinedParam = regexp.MustCompile(`(-c +|[;?&, ])([\w-]+)=`)

// recordMisjoinedParams records anything in part that looks like a parameter after a wrong
// separator, such as ";table=". part is a path or a value, still escaped.
func (l *parsedURL) recordMisjoinedParams(part string) {
	for _, match := range misjoinedParam.FindAllStringSubmatch(part, -1) {
		if separator, name := match[1], match[2]; !strings.HasPrefix(separator, "-c") {
			l.misjoinedParams = append(l.misjoinedParams, name)
		}
	}
}

// parseTail parses "path?query", and removes the escapes of all parts.
func (l *parsedURL) parseTail(tail string) error {
	valid := true
	unescape := func(s string) string {
		s, err := url.PathUnescape(s) // unlike QueryUnescape, it keeps a +
		valid = valid && err == nil && !strings.Contains(s, "\x00")
		return s
	}
	path, query, _ := strings.Cut(tail, "?")
	if err := checkStrayQuote(path); err != nil {
		return l.errorf("%v", err)
	}
	l.user, l.password, l.path, l.params = unescape(l.user), unescape(l.password), unescape(path), map[string]string{}
	l.recordMisjoinedParams(path)
	for pair := range strings.FieldsFuncSeq(query, func(r rune) bool { return r == '&' }) {
		name, value, _ := strings.Cut(pair, "=")
		// Reject an empty name or value, so that an unset shell variable can't silently select
		// different locks.
		if name == "" || value == "" {
			return l.errorf("a parameter of the URL has no name or no value: write ?name=value&name=value, and a & in a value as %%26")
		}
		if name = unescape(name); l.params[name] != "" {
			return l.errorf("the URL has the same parameter twice")
		}
		l.params[name] = unescape(value)
		l.recordMisjoinedParams(value)
	}
	if !valid {
		return l.errorf("the URL has a %% that begins no valid escape: write it as %%25")
	}
	return nil
}

// quotes has the characters with which shells and editors quote a text.
const quotes = "\"'`“”„‘’‚«»"

// checkStrayQuote refuses a path, still escaped, in which a name begins or ends with a quote. It would
// name another file or prefix, and so other locks.
func checkStrayQuote(path string) error {
	for _, quote := range strings.Split(quotes, "") {
		if strings.Contains("/"+path, "/"+quote) || strings.Contains(path+"/", quote+"/") {
			return fmt.Errorf("a name in the URL's path begins or ends with the quote %s: delete that, or write it as %s", quote, url.QueryEscape(quote))
		}
	}
	return nil
}

// allowOnlyParams refuses all parameters except the given ones. Its error does not name the unknown
// parameter, which may be the part of a password that follows a &.
func (l parsedURL) allowOnlyParams(names ...string) error {
	for name := range l.params {
		if !slices.Contains(names, name) {
			return l.errorf("the URL has an unknown parameter: %s takes %s", l.scheme, strings.Join(names, ", "))
		}
	}
	return l.checkSeparators(names...)
}

// checkSeparators returns an error if one of the named parameters follows a wrong separator, such
// as ";" instead of "&". The parameter would otherwise be read as part of a prefix, a file name or
// another value.
func (l parsedURL) checkSeparators(names ...string) error {
	letters := strings.NewReplacer("-", "", "_", "").Replace
	for _, found := range l.misjoinedParams {
		for _, name := range names {
			if strings.EqualFold(letters(found), letters(name)) {
				return l.errorf("the parameter %s follows a wrong separator: write ? before the first parameter and & before "+
					"each other one, or, if it is no parameter, write its = as %%3D", name)
			}
		}
	}
	return nil
}

// boolParam returns the value of a boolean parameter. If the URL lacks the parameter, it returns
// the argument unset.
func (l parsedURL) boolParam(name string, unset bool) (bool, error) {
	if l.params[name] == "" {
		return unset, nil
	}
	value, err := strconv.ParseBool(l.params[name])
	if err != nil {
		return false, l.errorf("the parameter %s is true or false", name)
	}
	return value, nil
}

var hostAndPort = regexp.MustCompile(`^(?:([\w.-]+)|\[([[:xdigit:]:.]+)\])(?::(\d{1,5}))?$`)

// withDefaultPort returns "host:port" for a host that may lack the port. It reports whether host is
// valid.
func withDefaultPort(host, defaultPort string) (string, bool) {
	m := hostAndPort.FindStringSubmatch(host)
	if m == nil {
		return "", false
	}
	port := cmp.Or(m[3], defaultPort)
	n, err := strconv.ParseUint(port, 10, 16)
	return net.JoinHostPort(m[1]+m[2], port), err == nil && n > 0
}

// plainName matches a possible name of a namespace or a bucket. It never matches "user:password".
var plainName = regexp.MustCompile(`^[\w.-]+$`)

var userInfo = regexp.MustCompile(`://\S*@`)

// withoutPasswords removes the users and passwords of the URLs in a client's message.
func withoutPasswords(message string) string { return userInfo.ReplaceAllString(message, "://") }
