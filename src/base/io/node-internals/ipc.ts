/** Passes libuv handles to other processes. Node.js documents that only for `net.Socket` and `net.Server`. */
import type { ChildProcess, SendHandle } from 'node:child_process'
import { type Handle, type HandleOrSocket, type ServerHandle, socketOf } from './handles.ts'

const KEEP_OPEN = { keepOpen: true }

/** Sends a message to a child process. The handle must stay open until `sent` is called, or the child has closed. */
export type SendToChild = (message: object, handle: Handle | undefined, sent: () => void) => void

/**
 * Sends a connection, which stays open in this process too. If Node.js refuses a bare handle, the child receives a
 * `net.Socket`.
 */
export function sendConnection(
  child: ChildProcess,
  message: object,
  connection: HandleOrSocket | undefined,
  sent: (error: Error | null) => void,
): void {
  try {
    child.send(message, connection as SendHandle, KEEP_OPEN, sent)
  } catch (error) {
    if (!isRefusedHandle(error)) throw error
    child.send(message, socketOf(connection!), KEEP_OPEN, sent)
  }
}

/** Sends a listening socket. Returns false, and sends nothing, if Node.js refuses a bare handle. */
export function sendListening(
  target: Partial<Pick<ChildProcess, 'send'>>,
  message: object | number,
  handle: ServerHandle | undefined,
  sent?: () => void,
): boolean {
  try {
    target.send!(message, handle as unknown as SendHandle, {}, sent)
    return true
  } catch (error) {
    if (!isRefusedHandle(error)) throw error
    return false
  }
}

/**
 * Returns a `send` for a child that does not wait until the child has acknowledged the previous handle. That wait allows
 * one handle per event loop turn, which on a busy node is a few dozen per second. On Linux it is needless, because
 * each read returns at most one handle. Elsewhere, or without these internals, the wait remains.
 */
export function pipelinedSender(child: ChildProcess): SendToChild {
  const send: SendToChild = (message, handle, sent) => sendConnection(child, message, handle, sent)
  if (process.platform !== 'linux' || !('_handleQueue' in child)) return send
  // Node.js waits while it has this queue, and asserts that it has one when an acknowledgement arrives.
  const internals = child as unknown as { _handleQueue?: unknown[] | null }
  child.prependListener('internalMessage', () => {
    internals._handleQueue ??= []
  })
  return (message, handle, sent) => {
    if (internals._handleQueue?.length === 0) internals._handleQueue = null
    send(message, handle, sent)
  }
}

function isRefusedHandle(error: unknown): boolean {
  return (error as NodeJS.ErrnoException).code === 'ERR_INVALID_HANDLE_TYPE'
}
