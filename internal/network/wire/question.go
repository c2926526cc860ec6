package wire

import (
	"encoding/binary"
	"fmt"
)

// MaxQuestion is the size limit, in bytes, of an application's request to another member and of its response.
const MaxQuestion = 4 << 20

// Question is an application-defined request from one member to another. Each question
// on a connection has a different number.
//
//	+-----------------+----------+
//	| number (8, LE)  | question |
//	+-----------------+----------+
type Question struct {
	Number uint64
	Body   []byte
}

// Answer is the response to a [Question].
//
//	+-----------------+--------------+------+
//	| number (8, LE)  | verdict (1)  | body |
//	+-----------------+--------------+------+
//
// An empty frame only shows that the other side is alive.
type Answer struct {
	Number  uint64
	Verdict Verdict
	Body    []byte // the answer, or an error text if Verdict is not Answered
}

// Verdict is the status of the response to a [Question]. Unknown values from newer releases are treated as Failed.
type Verdict byte

const (
	Answered Verdict = 0
	Failed   Verdict = 1 // the program returned an error
	Declined Verdict = 2 // the program did not see the question
	Busy     Verdict = 3 // the same, because it has too many questions
)

// AppendQuestion appends a frame that holds q, an application's request to another member.
func AppendQuestion(dst []byte, q Question) []byte {
	return AppendFrame(dst, KindQuestion, append(binary.LittleEndian.AppendUint64(make([]byte, 0, 8+len(q.Body)), q.Number), q.Body...))
}

// AppendGivenUp appends a frame that cancels the [Question] with the given number.
func AppendGivenUp(dst []byte, number uint64) []byte {
	return AppendFrame(dst, KindGivenUp, binary.LittleEndian.AppendUint64(nil, number))
}

// AppendAnswer appends a frame that holds a, the response to a [Question].
func AppendAnswer(dst []byte, a Answer) []byte {
	payload := binary.LittleEndian.AppendUint64(make([]byte, 0, 9+len(a.Body)), a.Number)
	return AppendFrame(dst, KindAnswer, append(append(payload, byte(a.Verdict)), a.Body...))
}

// DecodeQuestion decodes the payload of a frame from [AppendQuestion] or [AppendGivenUp]. The result's Body aliases
// payload.
func DecodeQuestion(payload []byte) (Question, error) {
	if len(payload) < 8 {
		return Question{}, fmt.Errorf("%w: a request has the invalid length %d", ErrCorruptFrame, len(payload))
	}
	return Question{Number: binary.LittleEndian.Uint64(payload), Body: payload[8:]}, nil
}

// DecodeAnswer decodes the payload of a frame from [AppendAnswer]. The result's Body aliases payload.
func DecodeAnswer(payload []byte) (Answer, error) {
	if len(payload) < 9 {
		return Answer{}, fmt.Errorf("%w: a response has the invalid length %d", ErrCorruptFrame, len(payload))
	}
	return Answer{Number: binary.LittleEndian.Uint64(payload), Verdict: Verdict(payload[8]), Body: payload[9:]}, nil
}
