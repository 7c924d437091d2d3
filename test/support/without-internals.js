/**
 * Imitates a Node.js that lacks the internals which WITHOUT_INTERNALS lists. Load it with `--import`. Those that Node.js
 * needs itself are only hidden from other code.
 */
import { ChildProcess } from 'node:child_process'
import { syncBuiltinESMExports } from 'node:module'
import net from 'node:net'
import tls from 'node:tls'

const { binding } = process
const tcp = binding('tcp_wrap').TCP.prototype

function hide(prototype, name) {
  const values = new WeakMap()
  const inherited = prototype[name]
  function get() {
    const trace = {}
    Error.captureStackTrace(trace, get)
    const caller = trace.stack.split('\n')[1]
    if (caller !== undefined && !caller.includes('node:')) return undefined
    return values.has(this) ? values.get(this) : inherited
  }
  function set(value) {
    values.set(this, value)
  }
  Object.defineProperty(prototype, name, { get, set })
}

function hideOnListeningHandles(name) {
  const { listen } = net.Server.prototype
  net.Server.prototype.listen = function (...args) {
    this.prependOnceListener('listening', () => hide(this._handle, name))
    return listen.apply(this, args)
  }
}

function changeStreams(change) {
  process.binding = (name) => (name === 'stream_wrap' ? change(binding(name)) : binding(name))
}

function changeChildren(change) {
  const { spawn } = ChildProcess.prototype
  ChildProcess.prototype.spawn = function (options) {
    const result = spawn.call(this, options)
    if (this.send) change(this)
    return result
  }
}

function refuseBareHandles(child) {
  const { send } = child
  child.send = (message, handle, ...rest) => {
    const isBare = typeof handle === 'object' && !(handle instanceof net.Socket)
    return send.call(child, message, isBare ? {} : handle, ...rest)
  }
}

function ignoreHandleOption() {
  net.Socket = new Proxy(net.Socket, {
    construct: (Socket, [options], target) =>
      Reflect.construct(Socket, [options?.pauseOnCreate ? {} : options], target),
  })
  syncBuiltinESMExports()
}

function remove(name) {
  switch (name) {
    case 'binding':
      return delete process.binding
    case 'stream_wrap':
      return changeStreams(() => binding('no_such_module'))
    case 'stream_wrap-in-workers':
      return process.send && remove('stream_wrap')
    case 'streamBaseState':
    case 'kReadBytesOrError':
    case 'ShutdownWrap':
      return changeStreams((streams) => ({ ...streams, [name]: undefined }))
    case 'fd':
      return Object.defineProperty(tcp, name, { value: undefined })
    case 'onconnection':
      return hideOnListeningHandles(name)
    case '_handle':
      return hide(net.Server.prototype, name)
    case '_sharedCreds':
    case 'requestCert':
      return hide(tls.Server.prototype, name)
    case '_parent':
    case '_final':
      return hide(net.Socket.prototype, name)
    case 'enableTicketKeyCallback':
      return hide(Object.getPrototypeOf(tls.createSecureContext().context), name)
    case 'pauseOnCreate':
      return ignoreHandleOption()
    case 'sending-handles':
      return changeChildren(refuseBareHandles)
    default:
      return hide(tcp, name)
  }
}

for (const name of process.env.WITHOUT_INTERNALS.split(',').filter(Boolean)) remove(name)
