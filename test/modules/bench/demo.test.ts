import { spawn } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { createServer, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { Partition } from '../../../bench/demo/partition.ts'
import { verdictOf } from '../../../bench/demo/verdict.ts'
import { childrenOf } from '../../../src/loadgen/proc.ts'
import { builtMain } from '../../support/build.ts'
import { freePort, freePorts } from '../../support/free-ports.ts'
import { until } from '../../support/wait.ts'
import { CliProcess } from '../cli/run-cli.ts'

const LONG = { tags: ['long'] }

function scratch(): string {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-demo-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  return directory
}

function startNode(args: readonly string[], env: Record<string, string> = {}): CliProcess {
  const started = new CliProcess(spawn(process.execPath, args, { env: { ...process.env, ...env } }))
  onTestFinished(() => void started.kill('SIGTERM'))
  return started
}

async function startDemo(): Promise<{ demo: CliProcess; temporary: string; report: string }> {
  await builtMain()
  const [temporary, report] = [scratch(), join(scratch(), 'demo.html')]
  const args = ['bench/demo/main.ts', '--devices', '30', '--pause', '0', '--report', report]
  return { demo: startNode(args, { TMPDIR: temporary }), temporary, report }
}

const dataIn = (temporary: string): string[] => readdirSync(temporary).filter((name) => name.startsWith('bench-'))

test('a lost message fails the demo, and a repeated one does not', () => {
  expect(verdictOf(1000, { received: 1000, lost: 0, duplicated: 3 }).exitCode).toBe(0)
  const { text, exitCode } = verdictOf(1000, { received: 999, lost: 1, duplicated: 0 })
  expect(exitCode).toBe(1)
  expect(text).toMatch(/^acknowledged +1,000 .*\ndelivered +999 .*\nlost +1 .*\nrepeated +0 .*\n\nFAILED/)
})

test('a cut drops datagrams, and holds TCP in both directions until it is healed', LONG, async () => {
  const [[blocked, open], partition] = [(await freePorts(2)) as [number, number], new Partition(scratch())]
  const [datagrams, streams] = [new Map<number, number[]>(), new Map<number, string>()]
  const sockets = new Map<number, Socket>()
  for (const port of [blocked, open]) {
    datagrams.set(port, [])
    const udp = createSocket('udp4', (bytes) => datagrams.get(port)!.push(Number(bytes))).bind(port, '127.0.0.1')
    const tcp = createServer((socket) => {
      sockets.set(
        port,
        socket.on('error', () => {}),
      )
      socket.on('data', (bytes) => streams.set(port, `${streams.get(port) ?? ''}${bytes}`))
    }).listen(port, '127.0.0.1')
    onTestFinished(() => void [udp.close(), tcp.close()])
    await Promise.all([once(udp, 'listening'), once(tcp, 'listening')])
  }
  const refusing = await freePort()
  const program = `
    const udp = dgram.createSocket('udp4')
    net.connect(${refusing}, '127.0.0.1').on('error', ({ code }) => console.log(code))
    for (const port of [${blocked}, ${open}]) {
      const tcp = net.connect(port, '127.0.0.1').on('data', (bytes) => console.log(String(bytes)))
      let next = 0
      setInterval(() => (udp.send(String(next), port, '127.0.0.1'), tcp.write(next++ + ' ')), 10)
    }`
  const peer = startNode([...partition.nodeOptions, '-e', program])
  const last = (port: number): number => datagrams.get(port)!.at(-1) ?? 0
  await until(() => peer.stdout.includes('ECONNREFUSED') && streams.size === 2)

  partition.cut([{ pid: peer.child.pid!, ports: [] }], [{ pid: 0, ports: [blocked] }])
  await until(() => last(open) > last(blocked) + 50)
  const [lastDatagram, stream] = [last(blocked), streams.get(blocked)]
  sockets.get(blocked)!.write('held')
  sockets.get(open)!.write('passed')
  const later = last(open) + 20
  await until(() => last(open) > later && peer.stdout.includes('passed'))
  expect([last(blocked), streams.get(blocked), peer.stdout.includes('held')]).toEqual([lastDatagram, stream, false])

  partition.heal()
  await until(
    () => last(blocked) > later && peer.stdout.includes('held') && streams.get(blocked)!.includes(` ${later} `),
  )
  expect(datagrams.get(blocked)).not.toContain(later - 10)
  expect(streams.get(blocked)!.split(' ').slice(0, later).map(Number)).toEqual([...Array(later).keys()])
})

test('the demo narrates each step, loses nothing, marks its timeline and cleans up', LONG, async () => {
  const { demo, temporary, report } = await startDemo()
  const { code, stdout, stderr } = await demo.finished
  expect(code, stdout + stderr).toBe(0)
  expect(stdout).toMatch(/console: http:\/\/127\.0\.0\.1:\d+\/console\/$/m)
  expect(stdout).toMatch(/Adding n4.*Cutting.*n[12] has been elected.*not ready.*Healing.*Killing.*elected/s)
  expect(stdout).toMatch(/^acknowledged +[1-9].*\ndelivered +[1-9].*\nlost +0 .*\nrepeated +\d/m)
  expect(/<th>events<\/th><td>(.*)<\/td>/.exec(readFileSync(report, 'utf8'))![1]!.replaceAll(/\d+ s: /g, '')).toBe(
    'connect; n4, n5 added; n3, n5 cut off; network healed; n1 killed',
  )
  expect(dataIn(temporary)).toEqual([])
})

test.skipIf(process.platform !== 'linux')('Ctrl-C leaves no process and no data', LONG, async () => {
  const { demo, temporary } = await startDemo()
  await until('the devices run', () => demo.exitReport !== null || demo.stdout.includes('Connecting'))
  const children = childrenOf(demo.child.pid!)
  expect(children, demo.stdout + demo.stderr).toHaveLength(4)
  expect(dataIn(temporary)).toHaveLength(4)
  demo.kill('SIGINT')
  expect((await demo.finished).code).toBe(130)
  await until(() => !children.some(isRunning))
  expect(dataIn(temporary)).toEqual([])
})

/** A zombie counts as ended, because a container may have no init process that reaps it. */
function isRunning(pid: number): boolean {
  try {
    return !/\) Z /.test(readFileSync(`/proc/${pid}/stat`, 'utf8'))
  } catch {
    return false
  }
}
