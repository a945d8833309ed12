package backends

import (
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

// localPath turns the path of a URL, which is not empty, into that of a file.
func localPath(path string) string {
	path = filepath.FromSlash(path)
	if drive := path[1:]; path[0] == filepath.Separator && filepath.VolumeName(drive) != "" {
		return drive
	}
	return path
}

// folder is the target of file locks: a path.
type folder string

func parseFolder(c Config) (target, error) {
	if len(c.urls) > 1 {
		return nil, mistake(c.urls[1].origin, "there are several folders, and file locks need exactly one")
	}
	raw := c.urls[0]
	if strings.ContainsAny(raw.value, "#?") {
		return nil, mistake(raw.origin, "a # or ? would cut the folder's name short: write %%23 or %%3F")
	}
	if err := checkFolderEnd(raw.value); err != nil {
		return nil, mistake(raw.origin, "%v", err)
	}
	u, err := url.Parse(raw.value)
	if err != nil || u.Host != "" || u.Path == "" {
		return nil, mistake(raw.origin, "the URL names no folder: write file:///path, with %%25 for a %%")
	}
	return folder(localPath(u.Path)), nil
}

func (folder) examine(context.Context, string) []doctor.Finding { return nil }

func (f folder) open(context.Context, *slog.Logger) (Backend, error) {
	b, err := filelock.Open(string(f))
	if err != nil {
		return nil, fmt.Errorf("file locks need a folder: %w (to use another one: --backend file:///path)", err)
	}
	return b, nil
}

func (f folder) openExisting(context.Context, *slog.Logger) (*onlooker, error) {
	return &onlooker{Backend: filelock.In(string(f)), path: string(f)}, nil
}
