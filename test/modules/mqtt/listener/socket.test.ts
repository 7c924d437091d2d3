import { randomBytes } from 'node:crypto'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer, type Server } from 'node:net'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { hookAccept } from '../../../../src/base/io/node-internals/handles.ts'
import { LINGER_MS } from '../../../../src/mqtt/listener/contract.ts'
import { Admission, openListeners } from '../../../../src/mqtt/listener/index.ts'
import { freePort } from '../../../support/free-ports.ts'
import { until } from '../../../support/wait.ts'
import { ManualClock } from '../../plugin/helpers.ts'
import {
  cleanup,
  dial,
  endWithoutDeadline,
  listenerContext,
  listenerOptions,
  open,
  temporaryDirectory,
} from './harness.ts'

test('what a client sent before it closed is still read after a write to it has failed', async () => {
  const { listener, seen } = await open({}, { bareHandles: true }, ({ transport }) => transport.pause())
  const client = dial(listener)
  await until(() => seen.length === 1)
  await new Promise((resolve) => client.socket.write('last packet', resolve))
  client.socket.destroy()
  const { transport } = seen[0]!
  await until(() => !transport.write(Buffer.from('x')))
  await until(() => seen[0]!.closed !== undefined)
  expect(seen[0]!.text()).toBe('last packet')
})

describe.each([
  ['bare handles', true],
  ['sockets', false],
])('tcp, %s', (_name, bareHandles) => {
  test('bytes pass both ways, and the client is described', async () => {
    const { listener, seen, context } = await open({}, { bareHandles })
    const client = dial(listener)
    client.socket.write('hello')
    await until(() => seen[0]?.text() === 'hello')
    const { transport, info } = seen[0]!
    expect(info).toMatchObject({
      listener: 'test',
      type: 'tcp',
      remoteAddress: '127.0.0.1',
      remotePort: client.socket.localPort,
      secure: false,
      certificate: null,
      certificateTenant: null,
    })
    expect(transport.write(Buffer.from('world'))).toBe(true)
    expect(transport.writableBytes).toBe(0)
    await until(() => client.received === 'world')
    // Above Node's high-water mark, but still accepted synchronously by the kernel.
    expect(transport.write(Buffer.alloc(64 * 1024))).toBe(true)
    expect(listener.counters).toMatchObject({ accepted: 1, open: 1, handshaking: 0 })
    expect(context.admission.open).toBe(1)
    client.socket.destroy()
    await until(() => seen[0]!.closed !== undefined)
    expect(context.admission.open).toBe(0)
    expect(listener.counters.open).toBe(0)
  })

  test.runIf(process.platform === 'linux')(
    'an idle connection is probed with TCP keep-alive after a minute',
    async () => {
      const { listener, seen } = await open({}, { bareHandles })
      const dialedMs = performance.now()
      const client = dial(listener)
      await until(() => seen.length === 1 && client.socket.localPort !== undefined)
      const hex = (port: number) => port.toString(16).toUpperCase().padStart(4, '0')
      // After the addresses come the state (01: established), the queues, and the timer (02: keep-alive) with its time left.
      const row = new RegExp(`:${hex(listener.port)} \\w+:${hex(client.socket.localPort!)} 01 \\S+ 02:(\\w+)`)
      // A read of the socket table may skip rows while other sockets open and close.
      const [, ticksLeft] = await until('the socket has a keep-alive timer', () =>
        row.exec(readFileSync('/proc/net/tcp', 'utf8')),
      )
      const secondsLeft = Number.parseInt(ticksLeft!, 16) / 100
      expect(secondsLeft).toBeGreaterThan(59 - (performance.now() - dialedMs) / 1_000)
      expect(secondsLeft).toBeLessThan(70)
    },
  )

  test('reads of many clients do not mix', async () => {
    const { listener, seen } = await open({}, { bareHandles })
    const clients = Array.from({ length: 20 }, () => dial(listener))
    const payloads = clients.map((_, i) => Buffer.alloc(200_000, 65 + i))
    clients.forEach((client, i) => {
      client.socket.write(payloads[i]!)
    })
    await until(() => seen.length === 20 && seen.every((entry) => entry.bytes === 200_000))
    const got = seen.map((entry) => new Set(Buffer.concat(entry.received)))
    expect(got.every((bytes) => bytes.size === 1)).toBe(true)
    expect(new Set(got.flatMap((bytes) => [...bytes])).size).toBe(20)
  })

  test('pause stops reading, from the first byte on, and resume continues it', async () => {
    const { listener, seen } = await open({}, { bareHandles }, ({ transport }) => transport.pause())
    const client = dial(listener)
    const total = 12 * 1024 * 1024
    client.socket.write(Buffer.alloc(total))
    // The kernel's buffers are full, so the client cannot send more until the broker reads.
    let left = -1
    await until(() => {
      const stuck = left === client.socket.bytesWritten - client.socket.writableLength && seen.length === 1
      left = client.socket.bytesWritten - client.socket.writableLength
      return stuck
    })
    expect(seen[0]!.bytes).toBe(0)
    seen[0]!.transport.resume()
    await until(() => seen[0]!.bytes > 0)
    seen[0]!.transport.pause()
    const paused = seen[0]!.bytes
    expect(paused).toBeLessThan(total)
    await new Promise((resolve) => setImmediate(() => setImmediate(resolve)))
    expect(seen[0]!.bytes).toBe(paused)
    seen[0]!.transport.resume()
    await until(() => seen[0]!.bytes === total)
  })

  test('write returns false for a client that does not read, and onDrain follows when it has caught up', async () => {
    const { listener, seen } = await open({}, { bareHandles })
    const client = dial(listener)
    client.socket.pause()
    await until(() => seen.length === 1)
    const { transport } = seen[0]!
    let sent = 0
    while (transport.write(Buffer.alloc(256 * 1024))) sent += 256 * 1024
    sent += 256 * 1024
    expect(transport.writableBytes).toBeGreaterThan(0)
    expect(seen[0]!.drained).toBe(0)
    client.socket.resume()
    await until(() => seen[0]!.drained === 1)
    expect(transport.writableBytes).toBe(0)
    await until(() => client.bytes === sent)
  })

  test('end flushes and then closes, and late input is discarded without a reset', async () => {
    const { listener, seen } = await open({}, { bareHandles })
    const client = dial(listener, { allowHalfOpen: true })
    await until(() => seen.length === 1)
    seen[0]!.transport.write(Buffer.from('one '))
    endWithoutDeadline(seen[0]!.transport, Buffer.from('two'))
    expect(seen[0]!.transport.write(Buffer.from('three'))).toBe(false)
    client.socket.write('late')
    await until(() => client.ended)
    expect(client.received).toBe('one two')
    client.socket.end()
    await until(() => seen[0]!.closed !== undefined)
    expect(seen[0]!.closed).toBe(null)
    expect(seen[0]!.bytes).toBe(0)
    expect(client.error).toBe(null)
  })

  test('a partial write made during a read loses no data in either direction', async () => {
    const answer = randomBytes(24 * 1024 * 1024)
    const { listener, seen } = await open({}, { bareHandles }, (entry) => {
      const { transport } = entry
      const record = transport.onData
      transport.onData = (buffer) => {
        if (entry.bytes === 0) transport.write(answer)
        record(buffer)
      }
    })
    const question = randomBytes(1024 * 1024)
    const client = dial(listener)
    const got: Buffer[] = []
    client.socket.on('data', (chunk) => got.push(chunk))
    client.socket.write(question)
    await until(() => client.bytes === answer.length && seen[0]!.bytes === question.length)
    expect(Buffer.concat(got).equals(answer)).toBe(true)
    expect(Buffer.concat(seen[0]!.received).equals(question)).toBe(true)
    client.socket.end()
    await until(() => seen[0]!.closed === null)
    expect(listener.counters.open).toBe(0)
  })

  test('a pause and an end both survive a blocked write', async () => {
    const { listener, seen } = await open({}, { bareHandles }, ({ transport }) => transport.pause())
    const client = dial(listener)
    await new Promise((resolve) => client.socket.write('unread', resolve))
    await until(() => seen.length === 1)
    const size = 24 * 1024 * 1024
    expect(seen[0]!.transport.write(Buffer.alloc(size))).toBe(false)
    await until(() => client.bytes === size)
    expect(seen[0]!.bytes).toBe(0)

    const other = dial(listener)
    await until(() => seen.length === 2)
    endWithoutDeadline(seen[1]!.transport, Buffer.alloc(size))
    await until(() => other.closed && seen[1]!.closed === null)
    expect(other.bytes).toBe(size)
  })

  test('a write to a closed connection never reaches a new one with the same file descriptor', async () => {
    const { listener, seen } = await open({}, { bareHandles })
    const first = Array.from({ length: 8 }, () => dial(listener))
    await until(() => seen.length === 8)
    for (const { socket } of first) socket.destroy()
    await until(() => seen.every(({ closed }) => closed !== undefined))
    const second = Array.from({ length: 8 }, () => dial(listener))
    await until(() => seen.length === 16)
    for (const { transport } of seen.slice(0, 8)) {
      expect(transport.write(Buffer.from('secret'))).toBe(false)
      transport.end(Buffer.from('secret'))
      transport.destroy()
    }
    for (const { transport } of seen.slice(8)) transport.end(Buffer.from('own'))
    await until(() => second.every(({ closed }) => closed))
    expect(second.map(({ received }) => received)).toEqual(second.map(() => 'own'))
  })

  test('a write to a client that has reset closes the transport asynchronously', async () => {
    const { listener, seen } = await open({}, { bareHandles }, ({ transport }) => transport.pause())
    const client = dial(listener)
    await until(() => seen.length === 1 && client.socket.readyState === 'open')
    client.socket.resetAndDestroy()
    await until(() => client.closed)
    seen[0]!.transport.write(Buffer.from('x'))
    expect(seen[0]!.closed).toBe(undefined)
    await until(() => seen[0]!.closed !== undefined)
    expect(seen[0]!.closed).toMatchObject({ code: expect.stringMatching(/^(ECONNRESET|EPIPE)$/) })
    expect(listener.counters.open).toBe(0)
  })

  test('destroy closes at once; a reset is reported', async () => {
    const { listener, seen } = await open({}, { bareHandles })
    const client = dial(listener)
    await until(() => seen.length === 1)
    seen[0]!.transport.destroy()
    expect(seen[0]!.transport.write(Buffer.from('x'))).toBe(false)
    await until(() => client.closed && seen[0]!.closed === null)
    const second = dial(listener)
    second.socket.write('x')
    await until(() => seen[1]?.bytes === 1)
    second.socket.resetAndDestroy()
    await until(() => seen[1]!.closed !== undefined)
    expect(seen[1]!.closed).toMatchObject({ code: 'ECONNRESET' })
  })

  test('a client that closes its side is closed', async () => {
    const { listener, seen } = await open({}, { bareHandles })
    const client = dial(listener)
    client.socket.end('bye')
    await until(() => seen[0]?.closed === null && client.closed)
    expect(seen[0]!.text()).toBe('bye')
  })

  test('connection limits apply per process, per listener and per second', async () => {
    const admission = new Admission(2)
    const { listener, seen } = await open({}, { admission, bareHandles })
    const clients = [dial(listener), dial(listener)]
    await until(() => seen.length === 2)
    const third = dial(listener)
    await until(() => third.closed)
    expect(listener.counters).toMatchObject({ accepted: 2, refusedConnections: 1, open: 2 })
    clients[0]!.socket.destroy()
    await until(() => admission.open === 1)
    dial(listener)
    await until(() => seen.length === 3)

    const narrow = await open({ connectionsMax: 1 }, { bareHandles })
    dial(narrow.listener)
    await until(() => narrow.seen.length === 1)
    const refused = dial(narrow.listener)
    await until(() => refused.closed)
    expect(narrow.listener.counters.refusedConnections).toBe(1)

    let now = 0
    const clock = { ...listenerContext().clock, monotonic: () => now }
    const slow = await open({}, { clock, connectionRatePerSecond: 2, bareHandles })
    const burst = [dial(slow.listener), dial(slow.listener), dial(slow.listener)]
    await until(() => slow.listener.counters.refusedRate === 1)
    await until(() => burst.filter((client) => client.closed).length === 1)
    now = 500
    dial(slow.listener)
    await until(() => slow.seen.length === 3)
  })

  test('close frees the port and leaves transports open', async () => {
    const { listener, seen } = await open({}, { bareHandles })
    const client = dial(listener)
    await until(() => seen.length === 1)
    const { port } = listener
    await listener.close()
    const again = await open({ port }, { bareHandles })
    expect(again.listener.port).toBe(port)
    client.socket.write('still here')
    await until(() => seen[0]!.text() === 'still here')
  })
})

describe('the internal hook', () => {
  const hooks = {
    arrived: () => {},
    pace: (accept: () => void) => accept(),
    admit: () => true,
    accepted: () => {
      throw new Error('not expected')
    },
  }

  test('works on this Node version: all reads share one buffer', async () => {
    const buffers = new Set<ArrayBufferLike>()
    const { listener, seen } = await open({}, {}, ({ transport }) => {
      const record = transport.onData
      transport.onData = (buffer) => {
        buffers.add(buffer.buffer)
        record(buffer)
      }
    })
    dial(listener).socket.write('one')
    dial(listener).socket.write('two')
    await until(() => seen.length === 2 && seen.every((entry) => entry.bytes === 3))
    expect([...buffers].map((buffer) => buffer.byteLength)).toEqual([64 * 1024])
  })

  test('a read takes 4 KiB, unless the last burst was larger', async () => {
    const { listener, seen } = await open()
    const { socket } = dial(listener)
    let sent = 0
    for (const bytes of [5_000, 5_000, 100, 5_000]) {
      socket.write(Buffer.alloc(bytes))
      sent += bytes
      await until(() => seen[0]?.bytes === sent)
    }
    expect(seen[0]!.received.map(({ length }) => length)).toEqual([4_096, 904, 5_000, 100, 4_096, 904])
  })

  test('is not installed if Node has different internals', () => {
    for (const server of [{}, { _handle: null }, { _handle: { onconnection: 1 } }]) {
      expect(hookAccept(server as unknown as Server, hooks)).toBe(false)
    }
  })

  test('paces accepted connections, and leaves those beyond 256 in the kernel backlog', () => {
    const paced: (() => void)[] = []
    let refused = 0
    const handle: { onconnection?: (status: number, client: object) => void } = { onconnection: () => {} }
    const pace = (accept: () => void) => void paced.push(accept)
    expect(hookAccept({ _handle: handle } as unknown as Server, { ...hooks, pace, admit: () => false })).toBe(true)
    const arrive = () => handle.onconnection!(0, { fd: 9, useUserBuffer: () => {}, close: () => refused++ })
    for (let i = 0; i < 300; i++) arrive()
    expect([paced.length, refused]).toEqual([256, 44])
    for (const accept of paced.splice(0)) accept()
    arrive()
    expect([paced.length, refused]).toEqual([1, 300])
  })

  test('passes errors and unsupported handles back to Node', () => {
    const calls: unknown[][] = []
    const handle = { onconnection: (...args: unknown[]) => calls.push(args) }
    expect(hookAccept({ _handle: handle } as unknown as Server, hooks)).toBe(true)
    const odd = { close: () => {} }
    handle.onconnection(-24, undefined)
    handle.onconnection(0, odd)
    expect(calls).toEqual([
      [-24, undefined],
      [0, odd],
    ])
  })
})

describe('lingering', () => {
  test('end times out if the client never closes', async () => {
    const { listener, seen } = await open()
    const client = dial(listener, { allowHalfOpen: true })
    await until(() => seen.length === 1)
    vi.useFakeTimers({ toFake: ['setTimeout'] })
    onTestFinished(() => void vi.useRealTimers())
    seen[0]!.transport.end()
    await until(() => client.ended)
    vi.advanceTimersByTime(LINGER_MS - 1)
    await new Promise((resolve) => setImmediate(() => setImmediate(resolve)))
    expect(seen[0]!.closed).toBe(undefined)
    vi.advanceTimersByTime(1)
    await until(() => seen[0]!.closed !== undefined)
    expect(listener.counters.open).toBe(0)
  })
})

describe('PROXY protocol', () => {
  const V2 = Buffer.from('0d0a0d0a000d0a515549540a2111000c0a010203c0a800011f90075b', 'hex')

  test.each([true, false])('the address is replaced, and the bytes behind the header come first', async (fast) => {
    const { listener, seen } = await open({ proxyProtocol: 'required' }, { bareHandles: fast })
    const first = dial(listener)
    first.socket.write('PROXY TCP4 9.8.7.6 5.5.5.5 4321 1883\r\nhello')
    await until(() => seen[0]?.text() === 'hello')
    expect(seen[0]!.info).toMatchObject({ remoteAddress: '9.8.7.6', remotePort: 4321 })
    first.socket.write(' again')
    await until(() => seen[0]!.text() === 'hello again')

    const second = dial(listener)
    second.socket.setNoDelay(true)
    for (const byte of V2) {
      second.socket.write(Buffer.from([byte]))
      await new Promise((resolve) => setImmediate(resolve))
    }
    await until(() => seen.length === 2)
    expect(seen[1]!.info).toMatchObject({ remoteAddress: '10.1.2.3', remotePort: 8080 })
    expect(listener.counters).toMatchObject({ handshaking: 0, proxyMalformed: 0 })
  })

  test('headers of many clients, each in two parts, do not mix', async () => {
    const { listener, seen } = await open({ proxyProtocol: 'required' })
    const clients = Array.from({ length: 10 }, () => dial(listener))
    clients.forEach(({ socket }, i) => {
      socket.write(`PROXY TCP4 10.0.0.${i} 5.5.`)
    })
    await until(() => listener.counters.handshaking === 10 && clients.every(({ socket }) => socket.bytesWritten === 24))
    await turns(20)
    for (const { socket } of clients) socket.write('5.5 4321 1883\r\nx')
    await until(() => seen.length === 10)
    const addresses = seen.map(({ info }) => info.remoteAddress).sort()
    expect(addresses).toEqual(clients.map((_, i) => `10.0.0.${i}`))
  })

  test('bytes behind the header wait while the connection is paused', async () => {
    const { listener, seen } = await open({ proxyProtocol: 'required' }, {}, ({ transport }) => transport.pause())
    dial(listener).socket.write('PROXY UNKNOWN\r\nhello')
    await until(() => seen.length === 1)
    await new Promise((resolve) => setImmediate(resolve))
    expect(seen[0]!.bytes).toBe(0)
    expect(seen[0]!.info.remoteAddress).toBe('127.0.0.1')
    seen[0]!.transport.resume()
    await until(() => seen[0]!.text() === 'hello')
  })

  test('malformed, silent and vanishing clients are closed and counted', async () => {
    const clock = new ManualClock()
    const { listener, seen, context } = await open({ proxyProtocol: 'required' }, { clock, handshakeTimeoutMs: 50 })
    const mqtt = dial(listener)
    mqtt.socket.write(Buffer.from('100c00044d5154540402003c0000', 'hex'))
    await until(() => mqtt.closed)
    expect(listener.counters.proxyMalformed).toBe(1)
    const silent = dial(listener)
    silent.socket.write('PROXY TCP4')
    await until(() => listener.counters.handshaking === 1)
    clock.advance(50)
    await until(() => silent.closed)
    expect(listener.counters.handshakeTimeouts).toBe(1)
    dial(listener).socket.end('PROXY')
    await until(() => listener.counters.handshakeAborted === 1)
    expect(listener.counters).toMatchObject({ handshaking: 0, open: 0 })
    expect(context.admission.open).toBe(0)
    expect(seen).toEqual([])
  })

  test('close drops unfinished handshakes', async () => {
    const { listener } = await open({ proxyProtocol: 'required' })
    const client = dial(listener)
    await until(() => listener.counters.handshaking === 1)
    await listener.close()
    await until(() => client.closed)
    expect(listener.counters.handshaking).toBe(0)
  })
})

describe('unix', () => {
  test.each([true, false])(
    'bytes pass, and the socket file is removed when the listener closes',
    async (bareHandles) => {
      const path = join(temporaryDirectory(), 'mqtt.sock')
      const { listener, seen } = await open({ type: 'unix', path }, { bareHandles })
      expect(listener.address).toBe(path)
      const client = dial({ path })
      client.socket.write('hello')
      await until(() => seen[0]?.text() === 'hello')
      expect(seen[0]!.info).toMatchObject({ type: 'unix', remoteAddress: '', remotePort: 0 })
      seen[0]!.transport.end(Buffer.from('bye'))
      await until(() => client.received === 'bye' && client.closed)
      await listener.close()
      expect(existsSync(path)).toBe(false)
    },
  )

  test('a socket that a crashed process left is removed', async () => {
    const path = join(temporaryDirectory(), 'mqtt.sock')
    await leaveSocket(path)
    expect(existsSync(path)).toBe(true)
    const { listener, seen } = await open({ type: 'unix', path })
    dial({ path }).socket.write('x')
    await until(() => seen[0]?.bytes === 1)
    expect(listener.port).toBe(0)
  })

  test('a socket in use, a file, a missing directory and a long path are refused in one sentence', async () => {
    const directory = temporaryDirectory()
    const used = join(directory, 'used.sock')
    await open({ type: 'unix', path: used })
    await expect(open({ type: 'unix', path: used })).rejects.toMatchObject({
      code: 'CONFIG_INVALID',
      message: `mqtt.listeners.test.path: "${used}" is in use by another process; stop that one, or choose another path`,
    })
    const probe = dial({ path: used })
    await until(() => probe.socket.readyState === 'open')
    const file = join(directory, 'file')
    writeFileSync(file, 'precious')
    await expect(open({ type: 'unix', path: file })).rejects.toThrow('exists and is not a socket')
    expect(existsSync(file)).toBe(true)
    await expect(open({ type: 'unix', path: join(directory, 'no', 'mqtt.sock') })).rejects.toMatchObject({
      code: 'CONFIG_INVALID',
    })
    await expect(open({ type: 'unix', path: join(directory, 'x'.repeat(108)) })).rejects.toThrow(
      'longer than 107 bytes',
    )
    await expect(open({ type: 'unix' })).rejects.toThrow('path: is required')
  })
})

describe('listening', () => {
  test('a port in use gives a clear error, and listeners opened earlier are closed again', async () => {
    const taken = await listen()
    const port = (taken.address() as { port: number }).port
    const free = await freePort()
    const both = [listenerOptions({ name: 'a', port: free }), listenerOptions({ name: 'b', port })]
    await expect(openListeners(both, () => {}, listenerContext())).rejects.toMatchObject({
      code: 'CONFIG_INVALID',
      message: `mqtt.listeners.b.port: 127.0.0.1:${port} is in use; stop what listens there, or choose another`,
    })
    const { listener } = await open({ port: free })
    expect(listener.address).toBe(`127.0.0.1:${free}`)
  })

  test('an address of another machine is refused', async () => {
    await expect(open({ host: '192.0.2.1' })).rejects.toMatchObject({
      message: 'mqtt.listeners.test.host: "192.0.2.1" is not an address of this machine',
    })
  })

  test('several named listeners open together', async () => {
    const path = join(temporaryDirectory(), 's')
    const names: string[] = []
    const listeners = await openListeners(
      [listenerOptions({ name: 'one' }), listenerOptions({ name: 'two', type: 'unix', path })],
      (transport, info) => {
        names.push(info.listener)
        transport.destroy()
      },
      listenerContext(),
    )
    cleanup(() => Promise.all(listeners.map((listener) => listener.close())))
    dial(listeners[0]!)
    dial({ path })
    await until(() => names.length === 2)
    expect(names.sort()).toEqual(['one', 'two'])
  })
})

async function turns(count: number): Promise<void> {
  for (let i = 0; i < count; i++) await new Promise((resolve) => setImmediate(resolve))
}

async function listen(): Promise<Server> {
  const server = createServer()
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  cleanup(() => server.close())
  return server
}

/** A socket file without a listener, as `kill -9` leaves it. */
async function leaveSocket(path: string): Promise<void> {
  const { execFileSync } = await import('node:child_process')
  const script = `require('net').createServer().listen(${JSON.stringify(path)}, () => process.kill(process.pid, 'SIGKILL'))`
  try {
    execFileSync(process.execPath, ['-e', script])
  } catch {
    // The process killed itself, as intended.
  }
}
