// Package command runs dmutex on every store with only its URL changed, checks how it connects to
// each and what dmutex doctor says there, and measures what a lock costs on each.
package command
