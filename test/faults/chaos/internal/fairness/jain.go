// Package fairness measures how evenly a lock was shared among workers.
package fairness

// Jain returns Jain's fairness index: 1 if all values are equal, 1/n if only one is above zero, and
// NaN if all are zero.
func Jain(values []float64) float64 {
	sum, squares := 0.0, 0.0
	for _, v := range values {
		sum += v
		squares += v * v
	}
	return sum * sum / (float64(len(values)) * squares)
}
