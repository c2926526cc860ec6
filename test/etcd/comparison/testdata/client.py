"""An application on python-etcd3. script_test.go describes its input and output."""

import itertools
import os
import queue
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import etcd3

ENDPOINTS = sys.argv[1].split(",")
WORKERS, TTL, TIMEOUT = (int(arg) for arg in sys.argv[2:5])
output = threading.Lock()


def say(line):
    with output:
        print(line, flush=True)


def report(activity, error=None):
    if hasattr(error, "details"):
        error = error.details()
    elif isinstance(error, Exception):
        # The library replaces gRPC's error, which has the server's text.
        cause = error.__context__
        error = cause.details() if hasattr(cause, "details") else repr(error)
    say(activity + "\t" + " ".join((error or "").split()))


def connect(i, timeout=TIMEOUT):
    host, port = ENDPOINTS[i % len(ENDPOINTS)].split(":")
    return etcd3.client(host, int(port), timeout=timeout, grpc_options=[("grpc.enable_http_proxy", 0)])


def keep_running(activity, first, work):
    """Runs work in a thread. The library knows one endpoint, so after an error the application tries the next."""

    def loop():
        for i in itertools.count(first):
            with connect(i) as client:
                try:
                    work(client, activity)
                except Exception as error:
                    report(activity, error)
            time.sleep(0.2)

    threading.Thread(target=loop, daemon=True).start()


def send_requests(client, activity):
    key = "/python/" + activity
    for request in itertools.cycle([
        lambda: client.put(key, "value"),
        lambda: client.get(key),
        lambda: client.replace(key, "value", "other"),
        lambda: list(client.get_prefix("/list/")),
    ]):
        request()
        report(activity)
        time.sleep(0.2)


def watch(client, activity):
    responses = queue.Queue()
    client.add_watch_callback("/tick", responses.put)
    while True:
        response = responses.get()
        if isinstance(response, Exception):
            raise response
        report(activity)


def acquire_lock(i):
    """Each attempt has a lock of its own, because a failed attempt may have taken its lock."""
    for attempt in range(20):
        lock = connect(i).lock(f"python/{i}/{attempt}", ttl=TTL)
        try:
            if lock.acquire():
                return lock
        except Exception as error:
            print(repr(error), file=sys.stderr)
        time.sleep(1)
    sys.exit("no lock was acquired")


def hold_lock(i):
    lock = acquire_lock(i)

    def renew(client, activity):
        while True:
            if any(response.TTL <= 0 for response in client.refresh_lease(lock.lease.id)):
                report(f"lease {i}", "expired")
            else:
                report(activity)
            time.sleep(1)

    keep_running(f"renewal {i}", i, renew)


def burst(puts, size, lists):
    client, value = connect(0, timeout=60), os.urandom(size)

    def send(i):
        try:
            if i < puts:
                client.put(f"/burst/{i}", value)
            else:
                list(client.get_prefix("/list/"))
            report(f"burst {i}")
        except Exception as error:
            report(f"burst {i}", error)

    with client, ThreadPoolExecutor(puts + lists) as pool:
        pool.map(send, range(puts + lists))


for worker in range(WORKERS):
    hold_lock(worker)
    keep_running(f"request {worker}", worker, send_requests)
    keep_running(f"watch {worker}", worker, watch)
say("done")
for command in sys.stdin:
    burst(*map(int, command.split()))
    say("done")
os._exit(0)
