package redis

import (
	"strconv"
	"sync"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

const clusterSlots = 16384

// slotTag returns the smallest decimal number that hashes to the same slot as key.
func slotTag(key string) string { return strconv.Itoa(slotTags()[keySlot(key)]) }

var slotTags = sync.OnceValue(func() []int {
	tags := make([]int, clusterSlots)
	left := clusterSlots
	for n := 1; left > 0; n++ {
		if s := hashSlot(strconv.Itoa(n)); tags[s] == 0 {
			tags[s] = n
			left--
		}
	}
	return tags
})

// keySlot returns the slot of a key, which may have a hash tag.
func keySlot(key string) int {
	if tag, ok := client.HashTag(key); ok {
		return hashSlot(tag)
	}
	return hashSlot(key)
}

// hashSlot returns the slot of a key or hash tag, from its CRC-16 (XMODEM), as Redis Cluster
// specifies.
func hashSlot(hashed string) int {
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
