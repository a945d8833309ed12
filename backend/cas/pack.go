package cas

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Clients that know no line refuse a record with an unknown field. So what the line needs travels in
// two lists of format 1, in entries with a tilde, which no digest has:
//
//	queue    the mark, whose text is the name under which its waiter is woken
//	retired  one note: the next number of a lock, the places of a line, or the state of a gate
//
// The readers of a group travel in the label of its description, which lasts exactly as long as the
// lease does, and is never shown.
//
// Only this file knows these texts. Anything in them that can't be read counts as absent.

// unpack moves the note out of Retired, and gives the mark its short name. It reads the group.
func (s *state) unpack() {
	if i := slices.IndexFunc(s.Retired, hasTilde); i >= 0 {
		s.note = s.Retired[i]
		s.Retired = slices.Delete(s.Retired, i, i+1)
	}
	if fields := s.noted("next"); len(fields) == 1 {
		s.next = fromHex(fields[0])
	}
	if i := slices.IndexFunc(s.Queue, hasTilde); i >= 0 {
		_, number, _ := strings.Cut(s.Queue[i], "~")
		s.Queue[i], s.next = mark, max(s.next, fromHex(number))
	}
	if strings.HasPrefix(s.Owner, groupPrefix) && s.Holder != nil {
		s.readers = unpackReaders(s.Holder.By.Label)
	}
}

func packReaders(all []reader) string {
	var text []byte
	for _, r := range all {
		text = fmt.Appendf(text, " %s %s %x %x", r.owner, r.term.Stamp, r.term.Length, r.term.Ends)
	}
	return string(text[1:])
}

// unpackReaders returns all readers or none, since a writer must wait for each of them.
func unpackReaders(text string) (all []reader) {
	for f := range slices.Chunk(strings.Fields(text), 4) {
		if len(f) < 4 {
			return nil
		}
		term := period{Stamp: f[1], Length: fromHex(f[2]), Ends: fromHex(f[3])}
		if !term.valid() {
			return nil
		}
		all = append(all, reader{owner: f[0], term: term})
	}
	return all
}

// packed returns the record of key as it is stored.
func (s *state) packed(key string) record {
	r, note := s.record, s.note
	if s.next > 0 {
		note = fmt.Sprintf("~next %x", s.next)
	}
	if note != "" {
		r.Retired = slices.Concat(r.Retired[max(0, len(r.Retired)+1-maxRetired):], []string{note})
	}
	if i := slices.Index(r.Queue, mark); i >= 0 {
		r.Queue = slices.Clone(r.Queue)
		r.Queue[i] = waiterName(key, s.next)
	}
	return r
}

// waiterName is what Turn returns when the key is reserved for a number of its line.
func waiterName(key string, number int64) string {
	return fmt.Sprintf("%s~%x", digest(key)[:8], number)
}

func (s *state) places() (all []place) {
	for f := s.noted("line"); len(f) >= 3; f = f[3:] {
		all = append(all, place{ticket{f[0], fromHex(f[1])}, time.UnixMicro(fromHex(f[2]))})
	}
	return all
}

func (s *state) setPlaces(all []place) {
	text := []byte("~line")
	for _, p := range all {
		text = fmt.Appendf(text, " %v %x", p.ticket, p.until.UnixMicro())
	}
	s.note = string(text)
}

func (s *state) gate() (g gate) {
	if f := s.noted("gate"); len(f) == 2 {
		g = gate{time.UnixMicro(fromHex(f[0])), time.UnixMicro(fromHex(f[1]))}
	}
	return g
}

func (s *state) setGate(g gate) {
	s.note = fmt.Sprintf("~gate %x %x", g.since.UnixMicro(), g.until.UnixMicro())
}

func (t ticket) String() string { return fmt.Sprintf("%s %x", t.id, t.number) }

// readerSign begins the id of a reader's ticket. No digest has it.
const readerSign = "+"

func (t ticket) isReader() bool { return strings.HasPrefix(t.id, readerSign) }

// parseTicket returns the zero ticket for a text that String has not made.
func parseTicket(text string) (t ticket) {
	if f := strings.Fields(text); len(f) == 2 && len(f[0]) == idLength {
		t = ticket{f[0], fromHex(f[1])}
	}
	return t
}

// noted returns the fields of the note, if it is of the given kind.
func (s *state) noted(kind string) []string {
	if text, ok := strings.CutPrefix(s.note, "~"+kind); ok {
		return strings.Fields(text)
	}
	return nil
}

func hasTilde(entry string) bool { return strings.Contains(entry, "~") }

// fromHex returns zero for anything but a number in the range of tokens.
func fromHex(text string) int64 {
	n, err := strconv.ParseUint(text, 16, 53)
	if err != nil {
		return 0
	}
	return int64(n)
}
