package client

import (
	"strconv"
	"sync"
)

const clusterSlots = 16384

// SlotTag returns the smallest decimal number that hashes to the same slot as key.
func SlotTag(key string) string { return strconv.Itoa(slotTags()[KeySlot(key)]) }

var slotTags = sync.OnceValue(func() []int {
	tags := make([]int, clusterSlots)
	left := clusterSlots
	for n := 1; left > 0; n++ {
		if s := HashSlot(strconv.Itoa(n)); tags[s] == 0 {
			tags[s] = n
			left--
		}
	}
	return tags
})

// KeySlot returns the slot of a key, which may have a hash tag.
func KeySlot(key string) int {
	if tag, ok := HashTag(key); ok {
		return HashSlot(tag)
	}
	return HashSlot(key)
}

// HashSlot returns the slot of a key or hash tag, from its CRC-16 (XMODEM), as Redis Cluster
// specifies.
func HashSlot(hashed string) int {
	var crc uint16
	for i := range len(hashed) {
		crc ^= uint16(hashed[i]) << 8
		for range 8 {
			carry := crc & 0x8000
			crc <<= 1
			if carry != 0 {
				crc ^= 0x1021
			}
		}
	}
	return int(crc) % clusterSlots
}
