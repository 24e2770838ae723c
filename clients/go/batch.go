package phxqueue

import "slices"

// takeBatch removes the first items of a list: as many as fit in a request, and at least one.
func takeBatch[T any](items *[]T, maxBytes int, measure func(T) (entries, bytes int)) []T {
	var count, entries, bytes int
	for _, item := range *items {
		e, b := measure(item)
		entries, bytes = entries+e, bytes+b
		if count > 0 && (entries > maxBatchEntries || bytes > maxBytes) {
			break
		}
		count++
	}
	batch := slices.Clone((*items)[:count])
	clear((*items)[:count])
	*items = (*items)[count:]
	return batch
}
