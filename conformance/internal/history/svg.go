package history

import (
	"fmt"
	"html"
	"slices"
	"strings"
)

// The dimensions of a picture, in pixels.
const (
	columnWidth = 23 // each event has a column
	rowHeight   = 30 // each owner has a row
	gutterWidth = 190
)

// canvas is a picture of a history, with a row for each owner and a column for each event. Columns
// are evenly spaced, so events are readable whether a microsecond or a second apart.
type canvas struct {
	*History
	v            *Violation
	calls        []*Call
	events       []int    // one for each column
	owners       []string // one for each row
	names        map[string]string
	omittedCalls int
	top          int
	b            strings.Builder
}

// Picture returns the history as SVG, with v marked unless it is nil.
func (h *History) Picture(heading string, v *Violation, seed uint64) string {
	c := &canvas{History: h, v: v, names: h.ownerLabels()}
	c.chooseCalls()
	text := wrapText(heading, 110)
	c.top = 30 + 18*len(text) + 50
	width, height := gutterWidth+columnWidth*(len(c.events)+1), c.top+rowHeight*len(c.owners)+60
	fmt.Fprintf(&c.b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="Helvetica, Arial, sans-serif" font-size="12">`+"\n", max(width, 900), height)
	c.b.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	for i, line := range text {
		c.text(12, 24+18*i, 14, "black", "bold", line)
	}
	if v != nil {
		c.text(12, 24+18*len(text), 14, "#c00000", "bold", v.Text)
	}
	c.text(12, c.top-28, 12, "#606060", "normal", fmt.Sprintf("Seed %d. A column is an event (acq, wt, ren and rel are short for the verbs); %d other calls are left out.", seed, c.omittedCalls))
	c.drawAxis()
	c.shadeOverlap()
	for _, owner := range c.owners {
		c.drawRow(owner)
	}
	for _, x := range c.calls {
		c.drawCall(x)
	}
	c.drawLegend(height - 22)
	c.b.WriteString("</svg>")
	return c.b.String()
}

// chooseCalls picks the calls that are drawn.
func (c *canvas) chooseCalls() {
	c.calls, c.omittedCalls = c.callsToShow(c.v)
	for _, x := range c.calls {
		if x.verb != "fault" && !slices.Contains(c.owners, x.asked.Owner) {
			c.owners = append(c.owners, x.asked.Owner)
		}
		c.events = append(c.events, x.began)
		if x.ended > 0 {
			c.events = append(c.events, x.ended)
		}
	}
	slices.Sort(c.events)
}

// x returns the position of an event, or of the next drawn event if this one is omitted.
func (c *canvas) x(event int) int {
	i, _ := slices.BinarySearch(c.events, event)
	return gutterWidth + columnWidth*i
}

func (c *canvas) y(owner string) int { return c.top + rowHeight*slices.Index(c.owners, owner) }

func (c *canvas) bottom() int { return c.top + rowHeight*len(c.owners) }

// drawAxis labels every fifth column with its time.
func (c *canvas) drawAxis() {
	for i := 0; i < len(c.events); i += 5 {
		x := gutterWidth + columnWidth*i
		c.line(x, c.top-6, x, c.bottom(), "#e4e4e4")
		c.text(x-4, c.top-10, 10, "#606060", "normal", c.elapsedText(c.events[i])+" ms")
	}
}

// shadeOverlap marks the time in which two owners held the key.
func (c *canvas) shadeOverlap() {
	var both []*hold
	for _, a := range c.holds() {
		if c.v != nil && c.v.call == nil && slices.Contains(c.v.owners, a.owner) {
			both = append(both, a)
		}
	}
	if len(both) != 2 {
		return
	}
	from, to := c.x(both[1].grantEvent), min(c.holdEndX(both[0]), c.holdEndX(both[1]))
	if from < to {
		c.rect(from, c.top-4, to-from, c.bottom()-c.top+8, "#ffd0d0", "none", "two held the key at once")
	}
}

// holdEndX is where a hold ends: its Release, or the end of its validity.
func (c *canvas) holdEndX(a *hold) int {
	for i, e := range c.events {
		if e > a.grantEvent && !c.beforeEnd(e, a) {
			return gutterWidth + columnWidth*i
		}
	}
	return gutterWidth + columnWidth*len(c.events)
}

// drawRow draws an owner's label, and its hold as a bar.
func (c *canvas) drawRow(owner string) {
	y := c.y(owner)
	c.line(0, y+rowHeight, gutterWidth+columnWidth*len(c.events), y+rowHeight, "#f0f0f0")
	first := slices.IndexFunc(c.calls, func(x *Call) bool { return x.asked.Owner == owner })
	label, client := c.names[owner], c.calls[first].client
	for _, a := range c.holds() {
		if a.owner != owner {
			continue
		}
		if a.firstToken > 0 {
			client += fmt.Sprintf(", token %d", a.firstToken)
		}
		x, fill := c.x(a.grantEvent), "#c9e7c9"
		if c.v != nil && slices.Contains(c.v.owners, owner) {
			fill = "#f2a0a0"
		}
		c.rect(x, y+3, c.holdEndX(a)-x, rowHeight-6, fill, "none", c.names[owner]+" holds the key")
	}
	c.text(12, y+19, 13, "black", "bold", label)
	c.text(40, y+19, 12, "#404040", "normal", client)
}

// drawCall draws a call as a box from its start to its end.
func (c *canvas) drawCall(x *Call) {
	if x.verb == "fault" {
		at := c.x(x.began)
		c.line(at, c.top-6, at, c.bottom()+4, "#8000c0")
		c.text(at+2, c.bottom()+14, 11, "#8000c0", "normal", x.client)
		return
	}
	from, to := c.x(x.began), gutterWidth+columnWidth*len(c.events)
	if x.ended > 0 {
		to = c.x(x.ended)
	}
	fill, stroke := "white", "#808080"
	switch {
	case x.isOutcomeUnknown():
		fill = "#ffe08a"
	case x.granted():
		fill = "#3f9b3f"
	case x.err != nil:
		fill = "#b9b9b9"
	}
	if c.v.blames(x) {
		fill, stroke = "#ff6060", "#c00000"
	}
	y := c.y(x.asked.Owner)
	tip := fmt.Sprintf("%s: %s: %s", c.names[x.asked.Owner], x.requestText(), x.answerText())
	c.rect(from+1, y+8, max(to-from-2, 8), rowHeight-16, fill, stroke, tip)
	label := x.verb
	if to-from < 2*columnWidth {
		label = shortVerbs[x.verb]
	}
	color := "black"
	if x.granted() {
		color = "white"
	}
	c.text(from+4, y+19, 10, color, "normal", label)
}

// shortVerbs abbreviates the verbs for narrow boxes.
var shortVerbs = map[string]string{"acquire": "acq", "wait": "wt", "renew": "ren", "release": "rel"}

func (c *canvas) drawLegend(y int) {
	x := 12
	for _, k := range [][2]string{
		{"#3f9b3f", "granted"}, {"white", "nil"}, {"#b9b9b9", "refused or lost"}, {"#ffe08a", "unknown"},
		{"#c9e7c9", "holds the key"}, {"#f2a0a0", "its hold is in question"}, {"#ffd0d0", "two at once"},
	} {
		c.rect(x, y, 14, 12, k[0], "#808080", "")
		c.text(x+19, y+10, 11, "#404040", "normal", k[1])
		x += 40 + 7*len(k[1])
	}
}

func (c *canvas) text(x, y, size int, color, weight, s string) {
	fmt.Fprintf(&c.b, `<text x="%d" y="%d" font-size="%d" font-weight="%s" fill="%s">%s</text>`+"\n", x, y, size, weight, color, html.EscapeString(s))
}

func (c *canvas) line(x1, y1, x2, y2 int, color string) {
	fmt.Fprintf(&c.b, `<line x1="%d" y1="%d" x2="%d" y2="%d" stroke="%s"/>`+"\n", x1, y1, x2, y2, color)
}

func (c *canvas) rect(x, y, w, h int, fill, stroke, tip string) {
	fmt.Fprintf(&c.b, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s" stroke="%s"><title>%s</title></rect>`+"\n",
		x, y, max(w, 0), h, fill, stroke, html.EscapeString(tip))
}

// wrapText breaks a text into lines.
func wrapText(s string, width int) (lines []string) {
	line := ""
	for word := range strings.FieldsSeq(s) {
		if line != "" && len(line)+1+len(word) > width {
			lines, line = append(lines, line), ""
		}
		line = strings.TrimSpace(line + " " + word)
	}
	return append(lines, line)
}
