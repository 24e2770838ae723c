package phxqueue

import (
	"log/slog"
	"sync"
)

// mistakes decides what a client does about a probable mistake of its program.
type mistakes struct {
	strict bool
	logger *slog.Logger
	warned sync.Map
}

// refuseOrWarn returns the error of a strict client. Any other client logs the first problem of each subject, of
// which a program must have a bounded number. A nil receiver does neither.
func (m *mistakes) refuseOrWarn(subject any, problem string) error {
	if m == nil {
		return nil
	}
	if m.strict {
		return invalid("%s", problem)
	}
	if _, warned := m.warned.LoadOrStore(subject, true); !warned {
		m.logger.Warn("phxqueue has found a probable mistake, which Config.Strict refuses", "problem", problem)
	}
	return nil
}
