// Package manual holds the code of README.md and of the pages in doc/, so that it is compiled and
// run. Its tests fail if a Go block of a page is not part of a file here, or if a link is broken.
package manual
