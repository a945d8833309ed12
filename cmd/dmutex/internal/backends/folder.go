package backends

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/distmutex/distmutex/cmd/dmutex/internal/doctor"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/filelock"
)

// folderURL returns file:///path, or file:///C:/path on Windows.
func folderURL(path string) string {
	return (&url.URL{Scheme: "file", Path: "/" + strings.TrimPrefix(filepath.ToSlash(path), "/")}).String()
}

// localPath converts a URL's path, which must not be empty, to a file path.
func localPath(path string) string {
	path = filepath.FromSlash(path)
	if drive := path[1:]; path[0] == filepath.Separator && filepath.VolumeName(drive) != "" {
		return drive
	}
	return path
}

// folderTarget is the path of a folder of file locks.
type folderTarget string

func parseFolder(c Config) (target, error) {
	if len(c.urls) > 1 {
		return nil, configErrorf(c.urls[1].origin, "there are several folders, and file locks need exactly one")
	}
	raw := c.urls[0]
	if strings.ContainsAny(raw.value, "#?") {
		return nil, configErrorf(raw.origin, "a # or ? would cut the folder's name short: write %%23 or %%3F")
	}
	if err := cmp.Or(checkFolderURLSuffix(raw.value), checkStrayQuote(raw.value)); err != nil {
		return nil, configErrorf(raw.origin, "%v", err)
	}
	u, err := url.Parse(raw.value)
	if err != nil || u.Host != "" || u.Path == "" {
		return nil, configErrorf(raw.origin, "the URL names no folder: write file:///path, with %%25 for a %%")
	}
	return folderTarget(localPath(u.Path)), nil
}

func (folderTarget) examine(context.Context, string) []doctor.Finding { return nil }

func (f folderTarget) open(context.Context, *slog.Logger) (Backend, error) {
	b, err := filelock.Open(string(f))
	if err != nil {
		return nil, fmt.Errorf("file locks need a folder: %w (to use another one: --backend file:///path)", err)
	}
	return b, nil
}

func (f folderTarget) openExisting(context.Context, *slog.Logger) (*readOnlyBackend, error) {
	return &readOnlyBackend{Backend: filelock.In(string(f)), path: string(f)}, nil
}
