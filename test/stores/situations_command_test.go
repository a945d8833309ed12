//go:build unix

package stores

var commandCells = []cell{}
