/** Runs one asynchronous job in a new thread while the caller blocks. It serves reads, which are synchronous. */
import { MessageChannel, type MessagePort, parentPort, receiveMessageOnPort, workerData } from 'node:worker_threads'
import { startWorker } from '../../../base/io/start-worker.ts'

const WAIT_MS_MAX = 60_000

/** Returns the reply of a program that calls {@link serveCall}, or undefined if none arrives within a minute. */
export function callBlocking(program: URL, name: string, request: object): unknown {
  const { port1, port2 } = new MessageChannel()
  const done = new Int32Array(new SharedArrayBuffer(4))
  const worker = startWorker(program, name, { request, done })
  worker.on('error', () => {}).postMessage(port2, [port2])
  Atomics.wait(done, 0, 0, WAIT_MS_MAX)
  const reply = receiveMessageOnPort(port1)?.message
  port1.close()
  return reply
}

/** `replyTo` must not reject, or the caller waits until its timeout. */
export function serveCall<Request>(replyTo: (request: Request) => Promise<unknown>): void {
  parentPort?.once('message', async (port: MessagePort) => {
    const { request, done } = workerData as { request: Request; done: Int32Array }
    port.postMessage(await replyTo(request))
    Atomics.store(done, 0, 1)
    Atomics.notify(done, 0)
  })
}
