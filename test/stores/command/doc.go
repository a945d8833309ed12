// Package command tests dmutex on every store, changing only the store's URL. It also checks how
// dmutex connects to each store and what dmutex doctor reports there, and measures the cost of a
// lock.
package command
