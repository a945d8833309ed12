package main

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
)

const openingBalance = 100

// randomTransfer picks two accounts and an amount.
func randomTransfer() (from, to string, amount int) {
	accounts := []string{"ann", "bob", "cid"}
	rand.Shuffle(len(accounts), func(i, j int) { accounts[i], accounts[j] = accounts[j], accounts[i] })
	return accounts[0], accounts[1], 50 + rand.N(50)
}

// ledgerFile returns the path of the ledger, which has a line for each transfer. All hosts of this
// machine share it.
func ledgerFile() string { return filepath.Join(os.TempDir(), "distmutex-ledger.txt") }

func balanceOf(account string) (int, error) {
	text, err := os.ReadFile(ledgerFile())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	balance := openingBalance
	for line := range strings.Lines(string(text)) {
		var from, to string
		var amount int
		if _, err := fmt.Sscan(line, &from, &to, &amount); err != nil {
			return 0, fmt.Errorf("%s: %q: %w", ledgerFile(), line, err)
		}
		switch account {
		case from:
			balance -= amount
		case to:
			balance += amount
		}
	}
	return balance, nil
}

// recordTransfer appends a transfer to the ledger in a single write, so a host that dies can't
// leave half a transfer.
func recordTransfer(from, to string, amount int) error {
	f, err := os.OpenFile(ledgerFile(), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, from, to, amount)
	return errors.Join(err, f.Close())
}
