package kubeload

import (
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"strings"
)

// random generates the random content of Kubernetes objects.
type random struct{ *rand.Rand }

// seeded returns a generator whose output depends only on the arguments.
func seeded(seed ...any) random {
	h := fnv.New64a()
	fmt.Fprintln(h, seed...)
	return random{rand.New(rand.NewPCG(h.Sum64(), 0))}
}

var vocabulary = strings.Fields(`
	account admin alert analytics api archive asset audit backend balance batch billing booking broker bucket buffer
	cache campaign cart catalog channel checkout client collector comment consumer content coupon customer dashboard
	database delivery device digest dispatch document edge email engine export feature feed filter forecast fraud
	frontend gateway geo graph history identity import index ingest interval inventory invoice journal kafka ledger
	level limit listing locale loyalty market media message metrics mobile model notify offer order partner payment
	pipeline planner policy pool portal postgres pricing profile proxy publisher query queue quota ranking rating
	redis refund region render replica report retry review risk router sampler schema search session shard shipping
	signup storage stream supplier support sync tax tenant thumbnail ticket timeout topic tracing upload vendor video
	wallet warehouse webhook worker`)

// words returns n words, with the separator between them.
func (r random) words(n int, separator string) string {
	words := make([]string, n)
	for i := range words {
		words[i] = r.oneOf(vocabulary...)
	}
	return strings.Join(words, separator)
}

func (r random) oneOf(choices ...string) string { return choices[r.IntN(len(choices))] }

func (r random) hex(digits int) string {
	text := make([]byte, digits)
	for i := range text {
		text[i] = "0123456789abcdef"[r.IntN(16)]
	}
	return string(text)
}

func (r random) uuid() string {
	return strings.Join([]string{r.hex(8), r.hex(4), r.hex(4), r.hex(4), r.hex(12)}, "-")
}

func (r random) version() string { return fmt.Sprintf("%d.%d.%d", r.IntN(5), r.IntN(40), r.IntN(12)) }

// setting returns a value for a flag, an environment variable or a configuration file.
func (r random) setting() string {
	return r.oneOf(
		r.oneOf("true", "false"),
		fmt.Sprint(r.IntN(5000)),
		r.words(1+r.IntN(4), ","),
		fmt.Sprintf("%s.%s.svc.cluster.local:%d", r.words(2, "-"), r.words(1, ""), 1024+r.IntN(9000)),
		fmt.Sprintf("https://%s.example.com/%s", r.words(2, "."), r.words(2, "/")),
		r.uuid())
}

// imageID returns the name of an image with a digest in the place of its tag.
func imageID(image string) string {
	repository, _, _ := strings.Cut(image, ":")
	return repository + "@sha256:" + seeded(image).hex(64)
}
