package records

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/model"
)

// read makes a Get. It returns false if there is no entry to judge.
func (p *player) read(q request, r *record) (e cas.Entry, ok bool, _ *model.Fault) {
	asked := time.Now()
	e, err := q.store.Get(q.ctx, r.key)
	now := ClockReading{e, asked, time.Now()}
	if ok, f := p.logAnswer(q, asked, "Get of "+r.name, describeEntry(e), err); !ok {
		return e, false, f
	}
	if err != nil {
		return e, false, model.Faultf(model.Errors, "a read has no conflicts")
	}
	p.keepEntry(e)
	f := p.clock.Judge(now)
	return e, f == nil, f
}

func (p *player) get(q request, r *record) *model.Fault {
	e, ok, f := p.read(q, r)
	if !ok {
		return f
	}
	return r.judgeEntry(e)
}

func describeEntry(e cas.Entry) string {
	if e.Version == "" {
		return "no record"
	}
	return fmt.Sprintf("version %.40q, %d bytes", e.Version, len(e.Data))
}

func (p *player) scan(q request) *model.Fault {
	scanner, ok := q.store.(cas.Scanner)
	if !ok {
		return nil
	}
	asked := time.Now()
	found := make(map[string]cas.Entry)
	var mu sync.Mutex // tolerates concurrent visits; another case checks that there are none
	err := scanner.Scan(q.ctx, p.prefix, func(key string, e cas.Entry) error {
		mu.Lock()
		defer mu.Unlock()
		found[key] = e
		return nil
	})
	return p.judgeListing(q, asked, "Scan", found, err)
}

func (p *player) page(q request) *model.Fault {
	pager, ok := q.store.(cas.Pager)
	if !ok {
		return nil
	}
	asked := time.Now()
	found := make(map[string]cas.Entry)
	query := cas.PageQuery{Prefix: p.prefix}
	var pages []cas.Page
	for p.ctx.Err() == nil {
		page, err := pager.Page(q.ctx, query)
		maps.Copy(found, page.Entries)
		pages = append(pages, page)
		if err != nil || page.Next == "" {
			f := p.judgeListing(q, asked, "Page", found, err)
			p.log.Keep("Page", func() string { return fmt.Sprint(pages) })
			return f
		}
		query.Cursor = page.Next
	}
	return nil
}

// judgeListing compares the result of a Scan, or of all pages, with the records.
func (p *player) judgeListing(q request, asked time.Time, method string, found map[string]cas.Entry, err error) *model.Fault {
	if ok, f := p.logAnswer(q, asked, method+" of the prefix KEY", fmt.Sprintf("%d records", len(found)), err); !ok {
		return f
	}
	for _, r := range p.records {
		e := found[r.key]
		delete(found, r.key)
		p.keepEntry(e)
		if f := r.judgeEntry(e); f != nil {
			return f
		}
	}
	if len(found) > 0 {
		return model.Faultf(model.Input, "%d of the records have other keys", len(found))
	}
	return nil
}
