"""The slow tests of programs that fork, exit without closing, or patch the standard library."""

import pytest
from processes_setup import GEVENT
from support import TIMEOUT_S, stored


def test_a_handler_can_fork_a_pool_whose_processes_send(start, client, queue):
    queue.send("job")
    program = start("""
        def send(number):
            return queue.send(number, delay_ms=3_600_000).id

        def handle(message):
            with multiprocessing.get_context("fork").Pool(2) as pool:
                print(len(set(pool.map(send, range(10)))))
            client.close()

        with phxqueue.connect(url, **limits) as client:
            queue = client.queue(name)
            queue.work(handle).join()
    """)
    assert program.communicate(timeout=TIMEOUT_S) == ("10\n", "")
    assert queue.info()["sent"] == 11


def test_under_gevent_asyncio_works_and_a_forked_process_runs_no_worker_of_its_parent(start):
    program = start(
        """
        async def send():
            async with phxqueue.connect_async(url, **limits) as client:
                return await client.queue(name).send(0)

        asyncio.run(send())
        with phxqueue.connect(url, **limits) as client:
            queue = client.queue(name)
            queue.work(lambda _: os.getpid())
            if os.fork() == 0:
                results = {queue.result(queue.send(number).id, timeout_ms=None) for number in range(5)}
                print(results == {os.getppid()}, flush=True)
                os._exit(0)
            os.waitpid(-1, 0)
        """,
        GEVENT,
    )
    assert program.communicate(timeout=TIMEOUT_S) == ("True\n", "")


@pytest.mark.parametrize(
    "patches",
    ["from gevent import monkey; monkey.patch_all(thread=False)", "import time; time.monotonic = lambda: 1.0"],
)
def test_time_limits_and_workers_work_under_patches_that_precede_the_import(start, patches):
    program = start(
        """
        with phxqueue.connect(url, **limits) as client:
            queue = client.queue(name)
            try:
                queue.result(queue.send(0).id, timeout_ms=50)
            except phxqueue.PhxQueueError as error:
                print(error.code)
            queue.work(lambda message: message.body)
            print([queue.result(queue.send(number).id, timeout_ms=None) for number in (1, 2)])
        """,
        patches,
    )
    assert program.communicate(timeout=TIMEOUT_S) == ("timeout\n[1, 2]\n", "")


def test_a_spawned_child_of_multiprocessing_and_its_parent_can_send_in_their_exit_handlers(start, client, queue):
    program = start("""
        import atexit
        atexit.register(lambda: queue.send(2))
        code = "import atexit, phxqueue; atexit.register(phxqueue.connect(url, **limits).queue(name).send, 1)"
        names = dict(url=url, name=name, limits=limits)
        multiprocessing.get_context("spawn").Process(target=exec, args=(code, names)).start()
        queue = phxqueue.connect(url, **limits).queue(name)
    """)
    assert program.communicate(timeout=TIMEOUT_S) == ("", "")
    assert stored(client, queue) == ["1", "2"]
