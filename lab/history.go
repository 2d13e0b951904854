// Command history judges etcd from outside. Its clients read and write until standard input ends.
// Then porcupine checks that one order of all requests explains every answer.
//
//	history CA CERTIFICATE KEY ENDPOINT...
//
// It prints "recording" when every member has answered, and the verdict as its last line.
// Exit codes: 0 if the history is linearizable, 1 if it is not, 2 if there is no verdict.
package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"math/rand"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	keyCount         = 3
	clientsPerMember = 2
	requestInterval  = 50 * time.Millisecond
	requestTimeout   = time.Second
	patience         = 2 * time.Minute
)

// A request reads a key, or writes it if value isn't empty. No value is written twice.
type request struct{ key, value string }

// An answer has the value that the key had before. Writes ask for it too, so that a lost write
// can't hide behind the next one.
type answer struct {
	before    string
	isUnknown bool
}

var registers = porcupine.Model{
	Partition: splitByKey,
	Init:      func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		asked, answered := input.(request), output.(answer)
		isRight := answered.isUnknown || answered.before == state
		if asked.value == "" {
			return isRight, state
		}
		return isRight, asked.value
	},
}

func splitByKey(history []porcupine.Operation) [][]porcupine.Operation {
	byKey := map[string][]porcupine.Operation{}
	for _, operation := range history {
		key := operation.Input.(request).key
		byKey[key] = append(byKey[key], operation)
	}

	var parts [][]porcupine.Operation
	for _, part := range byKey {
		parts = append(parts, part)
	}
	return parts
}

type recorder struct {
	files transport.TLSInfo
	began time.Time

	lock       sync.Mutex
	answered   []porcupine.Operation
	unanswered []porcupine.Operation
}

// connect reads the files each time, because a rotation replaces them.
func (r *recorder) connect(endpoint string) (*clientv3.Client, error) {
	credentials, err := r.files.ClientConfig()
	if err != nil {
		return nil, err
	}
	return clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, TLS: credentials, Logger: zap.NewNop()})
}

func send(client *clientv3.Client, asked request) (answer, error) {
	limited, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()

	if asked.value == "" {
		response, err := client.Get(limited, asked.key)
		if err != nil || len(response.Kvs) == 0 {
			return answer{}, err
		}
		return answer{before: string(response.Kvs[0].Value)}, nil
	}

	response, err := client.Put(limited, asked.key, asked.value, clientv3.WithPrevKV())
	if err != nil || response.PrevKv == nil {
		return answer{}, err
	}
	return answer{before: string(response.PrevKv.Value)}, nil
}

// record sends one random request.
func (r *recorder) record(client *clientv3.Client) error {
	asked := request{key: fmt.Sprintf("/history/%d/%d", r.began.UnixNano(), rand.Intn(keyCount))}
	if rand.Intn(2) == 0 {
		asked.value = fmt.Sprint(rand.Uint64())
	}

	call := int64(time.Since(r.began))
	answered, err := send(client, asked)
	operation := porcupine.Operation{Input: asked, Output: answered, Call: call, Return: int64(time.Since(r.began))}

	r.lock.Lock()
	defer r.lock.Unlock()
	if err == nil {
		r.answered = append(r.answered, operation)
	} else if asked.value != "" {
		// The write may still take effect, at any later time.
		operation.Output, operation.Return = answer{isUnknown: true}, math.MaxInt64
		r.unanswered = append(r.unanswered, operation)
	}
	return err
}

// runClient asks one member until that has answered and isDone is true.
func (r *recorder) runClient(endpoint string, isDone func() bool) {
	for ; ; time.Sleep(requestInterval) {
		client, err := r.connect(endpoint)
		if err != nil {
			continue
		}
		for ; r.record(client) == nil; time.Sleep(requestInterval) {
			if isDone() {
				client.Close()
				return
			}
		}
		client.Close()
	}
}

func (r *recorder) runClients(endpoints []string, isDone func() bool) {
	var clients sync.WaitGroup
	for _, endpoint := range slices.Repeat(endpoints, clientsPerMember) {
		clients.Go(func() { r.runClient(endpoint, isDone) })
	}
	clients.Wait()
}

// listHistory leaves out the unanswered writes that nobody has seen. They fit at the end of every
// order, and each would double the search.
func (r *recorder) listHistory() []porcupine.Operation {
	isSeen := map[string]bool{}
	for _, operation := range r.answered {
		isSeen[operation.Output.(answer).before] = true
	}

	history := slices.Clone(r.answered)
	for _, operation := range r.unanswered {
		if isSeen[operation.Input.(request).value] {
			history = append(history, operation)
		}
	}
	return history
}

// findLongestPause returns the longest time in which no member answered.
func (r *recorder) findLongestPause() time.Duration {
	var longest int64
	for index := 1; index < len(r.answered); index++ {
		longest = max(longest, r.answered[index].Return-r.answered[index-1].Return)
	}
	return time.Duration(longest).Round(10 * time.Millisecond)
}

func giveUp(why string) {
	fmt.Println("no verdict:", why)
	os.Exit(2)
}

func main() {
	if len(os.Args) < 5 {
		giveUp("usage: history CA CERTIFICATE KEY ENDPOINT...")
	}
	files := transport.TLSInfo{TrustedCAFile: os.Args[1], CertFile: os.Args[2], KeyFile: os.Args[3]}
	r, endpoints := &recorder{files: files, began: time.Now()}, os.Args[4:]

	watchdog := time.AfterFunc(patience, func() { giveUp("a member doesn't answer") })
	r.runClients(endpoints, func() bool { return true })
	watchdog.Stop()
	fmt.Println("recording")

	input, end := context.WithCancel(context.Background())
	go func() {
		io.Copy(io.Discard, os.Stdin)
		watchdog.Reset(patience)
		end()
	}()
	r.runClients(endpoints, func() bool { return input.Err() != nil })
	watchdog.Stop()

	fmt.Printf("%d answers, %d unanswered writes, longest pause %s\n", len(r.answered), len(r.unanswered), r.findLongestPause())
	switch porcupine.CheckOperationsTimeout(registers, r.listHistory(), patience) {
	case porcupine.Ok:
		fmt.Println("linearizable")
	case porcupine.Illegal:
		fmt.Println("not linearizable")
		os.Exit(1)
	default:
		giveUp("the search took too long")
	}
}
