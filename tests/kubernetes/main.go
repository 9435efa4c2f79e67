// An informer on the storage layer of Kubernetes' API server lives through a restore to an earlier moment.
//
//	informer ENDPOINT
//
// The program prints the name of each stage, and waits for a line on standard input. It writes pods before the moment and
// after it. After the restore the informer must list again, and hold the pods of the moment and those written since.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.uber.org/zap"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	"k8s.io/apiserver/pkg/storage/value/encrypt/identity"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/clock"
)

const (
	prefix   = "/pods/"
	patience = time.Minute
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// openStorage returns the store that Kubernetes' storage tests use, for their example pods.
func openStorage(endpoint string) storage.Interface {
	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	must(example.AddToScheme(scheme))
	must(examplev1.AddToScheme(scheme))
	codec := serializer.NewCodecFactory(scheme).LegacyCodec(examplev1.SchemeGroupVersion)
	client, err := kubernetes.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	must(err)
	versioner := storage.APIObjectVersioner{}
	store, err := etcd3.New(
		client, etcd3.NewCompactor(client.Client, 0, clock.RealClock{}, nil), codec,
		func() runtime.Object { return &example.Pod{} }, func() runtime.Object { return &example.PodList{} },
		"/registry", prefix, schema.GroupResource{Resource: "pods"}, identity.NewEncryptCheckTransformer(),
		etcd3.NewDefaultLeaseManagerConfig(), etcd3.NewDefaultDecoder(codec, versioner), versioner,
	)
	must(err)
	return store
}

// plainLists makes the informer list and then watch, so that its lists can be counted.
type plainLists struct{}

func (plainLists) IsWatchListSemanticsUnSupported() bool { return true }

func newInformer(store storage.Interface, lists *atomic.Int32) cache.SharedIndexInformer {
	options := func(given metav1.ListOptions) storage.ListOptions {
		return storage.ListOptions{ResourceVersion: given.ResourceVersion, Predicate: storage.Everything, Recursive: true}
	}
	source := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, given metav1.ListOptions) (runtime.Object, error) {
			lists.Add(1)
			pods := &example.PodList{}
			return pods, store.GetList(ctx, prefix, options(given), pods)
		},
		WatchFuncWithContext: func(ctx context.Context, given metav1.ListOptions) (watch.Interface, error) {
			return store.Watch(ctx, prefix, options(given))
		},
	}
	return cache.NewSharedIndexInformer(cache.ToListWatcherWithWatchListSemantics(source, plainLists{}), &example.Pod{}, 0, nil)
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: informer ENDPOINT")
	}
	ctx, input := context.Background(), bufio.NewScanner(os.Stdin)
	store := openStorage(os.Args[1])
	var lists atomic.Int32
	informer := newInformer(store, &lists)
	go informer.RunWithContext(ctx)

	create := func(name string) uint64 {
		request, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		created := &example.Pod{}
		must(store.Create(request, prefix+name, &example.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}}, created, 0))
		version, err := strconv.ParseUint(created.ResourceVersion, 10, 64)
		must(err)
		return version
	}
	await := func(names ...string) {
		held := func() []string { return slices.Sorted(slices.Values(informer.GetStore().ListKeys())) }
		for deadline := time.Now().Add(patience); !slices.Equal(held(), names); time.Sleep(20 * time.Millisecond) {
			if time.Now().After(deadline) {
				log.Fatalf("the informer holds %v, and the store %v", held(), names)
			}
		}
	}
	stage := func(name string) {
		fmt.Println(name)
		if !input.Scan() {
			log.Fatal("standard input has ended")
		}
	}

	create("a")
	create("b")
	await("a", "b")
	stage("moment")
	must(store.Delete(ctx, prefix+"a", &example.Pod{}, nil, storage.ValidateAllObjectFunc, nil, storage.DeleteOptions{}))
	lost := create("c")
	await("b", "c")
	before := lists.Load()
	stage("restore")
	next := create("d")
	await("a", "b", "d")
	if next <= lost || lists.Load() == before {
		log.Fatalf("resource version %d follows %d, after %d lists", next, lost, lists.Load())
	}
	fmt.Printf("the informer listed again and holds the restored pods; resource version %d follows %d\n", next, lost)
}
