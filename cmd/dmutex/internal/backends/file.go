package backends

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/distmutex/distmutex/cmd/dmutex/internal/text"
)

// readConfigFile reads a config file, and checks who else can read or change it.
func readConfigFile(path string) (settings, error) {
	f, err := os.Open(path)
	if err != nil {
		return settings{}, err
	}
	defer f.Close()
	content, err := text.Read(f)
	if err != nil {
		return settings{}, configErrorf(path, "%v", err)
	}
	s, err := parseConfigFile(path, content)
	if err != nil {
		return s, err
	}
	secret := s.password.value != "" || slices.ContainsFunc(slices.Concat(s.urls, s.moveTo), func(u setting) bool { return hasPassword(u.value) })
	return s, checkFilePermissions(f, secret)
}

// parseConfigFile reads lines of the form "name = value". Its errors repeat no value, since any of
// them may be a password.
func parseConfigFile(path, content string) (settings, error) {
	p := configParser{settings: settings{dir: filepath.Dir(path)}, writtenAsVariable: map[string]bool{}}
	for i, line := range strings.Split(content, "\n") {
		p.origin = fmt.Sprintf("%s:%d", path, i+1)
		if err := p.parseLine(trimInvisible(line)); err != nil {
			return settings{}, configErrorf(p.origin, "%v", err)
		}
	}
	if len(p.urls) == 0 {
		return settings{}, configErrorf(path, "the file names no backend: write a line like backend = redis://host:6379")
	}
	return p.settings, nil
}

type configParser struct {
	settings
	origin string // file:line of the current line

	// writtenAsVariable records which URL settings were written as shell variables, such as
	// DMUTEX_BACKEND.
	writtenAsVariable map[string]bool
}

var assignmentPattern = regexp.MustCompile(`^(?i:export[\s\pZ]+)?([A-Za-z][\w-]*)[\s\pZ]*=(.*)$`)

func (p *configParser) parseLine(line string) error {
	if line == "" || line[0] == '#' || line[0] == ';' {
		return nil
	}
	match := assignmentPattern.FindStringSubmatch(line)
	if match == nil {
		if line[0] == '[' {
			return errors.New("the file has no sections: delete this line")
		}
		return errors.New("a line has a name, = and a value, like this: backend = redis://host:6379")
	}
	name, isVariable := strings.CutPrefix(strings.ReplaceAll(strings.ToLower(match[1]), "_", "-"), "dmutex-")
	paths := map[string]*setting{"password-file": &p.passwordFile, "cacert": &p.caCert, "cert": &p.cert, "key": &p.key}
	if name != "backend" && name != "move-to" && name != "password" && paths[name] == nil {
		return errors.New("unknown setting: the settings are backend, password, password-file, cacert, cert, key and move-to")
	}
	values, err := unquote(match[2], isVariable)
	switch {
	case err != nil:
		return err
	case slices.Contains(values, ""):
		return fmt.Errorf("%s has no value", name)
	case name == "backend":
		return p.addURLs(&p.urls, name, values, isVariable)
	case name == "move-to" && isURL(values[0]):
		return p.addURLs(&p.moveTo, name, values, isVariable)
	case len(values) > 1:
		return fmt.Errorf("%s has several values in quotes", name)
	case name == "password":
		return p.set(&p.password, name, values[0])
	case strings.HasPrefix(values[0], "~"):
		return errors.New("~ is not expanded: write the whole path")
	}
	path := values[0]
	if !filepath.IsAbs(path) {
		path = filepath.Join(p.dir, path)
	}
	if name == "move-to" {
		p.moveTo = append(p.moveTo, setting{path, p.origin})
		return nil
	}
	return p.set(paths[name], name, path)
}

func (p *configParser) set(s *setting, name, value string) error {
	if s.value != "" {
		return fmt.Errorf("%s is set in %s already", name, s.origin)
	}
	*s = setting{value, p.origin}
	if p.password.value != "" && p.passwordFile.value != "" {
		return errors.New("both password and password-file are set: choose one")
	}
	return nil
}

// addURLs validates the URLs of one line and appends them to list. name is the setting that the
// line assigns.
func (p *configParser) addURLs(list *[]setting, name string, values []string, isVariable bool) error {
	// Reject a second line for the same setting if either line is written as a shell variable. In a
	// shell the last assignment would win, but dmutex would combine the URLs of both lines into a
	// quorum.
	if len(*list) > 0 && (isVariable || p.writtenAsVariable[name]) {
		variable := map[string]string{"backend": BackendVariable, "move-to": MoveToVariable}[name]
		return fmt.Errorf("%s has a %s already: with %s, write all URLs on one line", (*list)[0].origin, name, variable)
	}
	p.writtenAsVariable[name] = isVariable
	for _, value := range values {
		for _, u := range splitURLs(value) {
			if i := strings.IndexFunc(u, func(r rune) bool { return r == utf8.RuneError || !unicode.IsPrint(r) }); i >= 0 {
				return errors.New("the URL has an invisible character, or is not UTF-8: retype it, or write the bytes as %XX")
			}
			if strings.HasSuffix(u, `\`) {
				return fmt.Errorf(`a line can't be continued with \: begin each line with %s =`, name)
			}
			if err := checkFolderURLSuffix(u); err != nil {
				return err
			}
			switch hasSpace := strings.Contains(u, " "); {
			case !isFolder(u) && hasSpace:
				return errors.New("the URL has a space: begin a comment with #, and each URL with its scheme, such as redis://")
			case isFolder(u) && (isVariable && hasSpace || textAfterFolder.MatchString(u)):
				return errors.New("more than a folder's name seems to follow file://: give each setting a line and begin a comment " +
					"with #, or write a space in the name as %20 and a ; as %3B")
			}
			*list = append(*list, setting{u, p.origin})
		}
	}
	return nil
}

// textAfterFolder matches signs that other text follows a folder's name: a semicolon, a shell's
// escape or operator, another path, or an assignment. A plain space may be part of the name.
var textAfterFolder = regexp.MustCompile(`;|\\ | (/|&&|\||[\w-]+ *=)`)

func isFolder(u string) bool { return strings.HasPrefix(strings.ToLower(u), "file:") }

// checkFolderURLSuffix refuses the URL of a folder that ends with a separator or a quote.
func checkFolderURLSuffix(u string) error {
	if isFolder(u) && strings.ContainsAny(u[len(u)-1:], `,;"'`) {
		return fmt.Errorf("the folder's name ends with %c: delete that, or write it as %%%[1]X", u[len(u)-1])
	}
	return nil
}

var (
	hashComment        = regexp.MustCompile(`[\s\pZ]#.*`)
	unsupportedComment = regexp.MustCompile(`[\s\pZ](;|//)`)
	shellExpansion     = regexp.MustCompile("\\$[A-Za-z_{(]|`")
)

// unquote parses raw, the text after the = of a line, and strips its quotes and any comment. The
// text is either one value, or several quoted values. There are no escapes. If shell is set,
// unquote rejects text that a shell would expand.
func unquote(raw string, shell bool) (values []string, err error) {
	errExpansion := errors.New("variables and commands are not expanded: write the value itself, in single quotes if it has a $")
	rest := trimInvisible(raw)
	if first, _ := utf8.DecodeRuneInString(rest); strings.ContainsRune("“”„‘’‚«»", first) {
		return nil, errors.New(`the value is in typographic quotes: use " or none`)
	} else if first != '"' && first != '\'' {
		value := trimInvisible(hashComment.ReplaceAllString(raw, ""))
		switch {
		case unsupportedComment.MatchString(value):
			return nil, errors.New("a comment behind a value begins with #: write that, or put the value in quotes")
		case shell && shellExpansion.MatchString(value):
			return nil, errExpansion
		}
		return []string{value}, nil
	}
	for rest != "" && rest[0] != '#' {
		quote := rest[:1]
		if quote != `"` && quote != "'" {
			return nil, errors.New("there is text behind the closing quote: a comment begins with #")
		}
		value, after, closed := strings.Cut(rest[1:], quote)
		switch {
		case !closed:
			return nil, errors.New("the closing quote is missing")
		case shell && quote == `"` && shellExpansion.MatchString(value):
			return nil, errExpansion
		}
		values, rest = append(values, value), trimInvisible(strings.TrimPrefix(trimInvisible(after), ","))
	}
	return values, nil
}

// trimInvisible removes white space from both ends, including the invisible kinds that come with
// pasted text.
func trimInvisible(s string) string {
	return strings.TrimFunc(s, func(r rune) bool { return unicode.IsSpace(r) || r == '\u200b' || r == '\ufeff' })
}

var urlSeparator = regexp.MustCompile(`[\s\pZ,;]+([A-Za-z][A-Za-z+]*://)`)

// splitURLs splits a list at each space, comma or semicolon that is followed by a URL scheme. It
// does not split elsewhere, since other commas separate the hosts of a cluster, and other spaces
// are part of a folder's name.
func splitURLs(list string) (urls []string) {
	start := 0
	for _, m := range urlSeparator.FindAllStringSubmatchIndex(list, -1) {
		urls, start = append(urls, list[start:m[0]]), m[2]
	}
	urls = append(urls, list[start:])
	for i, u := range urls {
		if urls[i] = trimInvisible(u); !isFolder(urls[i]) {
			urls[i] = strings.TrimRight(urls[i], ",;")
		}
	}
	if len(urls) > 1 && urls[0] == "" {
		return urls[1:]
	}
	return urls
}
