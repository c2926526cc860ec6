// Package advice tests what `muster why` tells an operator. It has only tests.
//
// TestAdviceEndsTheWait creates each situation in which a node waits, follows the advice, and checks that the wait
// ends. The files why_*_test.go compare the output of the commands with the screens in testdata/why.
package advice
