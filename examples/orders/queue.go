package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// The hosts of this machine share a list of the orders that were shipped, and a folder of messages.
func shippedFile() string { return filepath.Join(os.TempDir(), "distmutex-shipped.txt") }
func messageDir() string  { return filepath.Join(os.TempDir(), "distmutex-messages") }

// nextOrder returns the first order that has not been shipped.
func nextOrder() (string, error) {
	text, err := os.ReadFile(shippedFile())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	return fmt.Sprintf("order-%d", strings.Count(string(text), "\n")+1), nil
}

// recordShipped notes that an order was shipped, in one write.
func recordShipped(order string) error {
	f, err := os.OpenFile(shippedFile(), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, order)
	return errors.Join(err, f.Close())
}

// sendMessage puts a message into the queue, in place of an earlier one for the same order.
func sendMessage(order, text string) error {
	if err := os.MkdirAll(messageDir(), 0o700); err != nil {
		return err
	}
	draft := filepath.Join(messageDir(), fmt.Sprintf(".%s-%d", order, os.Getpid()))
	if err := os.WriteFile(draft, []byte(text), 0o600); err != nil {
		return err
	}
	return os.Rename(draft, filepath.Join(messageDir(), order))
}

// receiveMessages takes all messages out of the queue. Hosts that call it at the same time may get
// the same messages.
func receiveMessages() (all []string, err error) {
	files, err := filepath.Glob(filepath.Join(messageDir(), "order-*"))
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err == nil {
			all = append(all, string(text))
			err = os.Remove(file)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return all, err
		}
	}
	return all, err
}
