/** `npm run cluster`: runs a cluster on this machine, with the logs of all nodes in one terminal. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { styleText } from 'node:util'
import { Command, InvalidArgumentError } from 'commander'
import { type Ended, NodeProcess } from './node-process.ts'
import { BASE_PORT_MAX, howToConnect, MQTT_PORT, NODES_MAX, planNodes } from './plan.ts'

interface Flags {
  basePort: number
  data?: string
  set: string[]
  keepGoing?: boolean
}

const COLORS = ['cyan', 'yellow', 'green', 'magenta', 'blue', 'red', 'white', 'gray'] as const
const POLL_MS = 100

const program = new Command('npm run cluster --')
  .description('Run a cluster on this machine until Ctrl-C. Each log line is prefixed with the name of its node.')
  .argument('[nodes]', 'number of nodes', integer(1, NODES_MAX), 3)
  .option(
    '--base-port <port>',
    'MQTT port of the first node; all other ports shift by the same amount',
    port(),
    MQTT_PORT,
  )
  .option('--data <folder>', 'directory that keeps the data between runs (default: a temporary directory)')
  .option(
    '--set <key=value>',
    'set a configuration key on all nodes; may be repeated',
    (value, all: string[]) => [...all, value],
    [],
  )
  .option('--keep-going', 'keep the other nodes running when one exits')
  .addHelpText(
    'after',
    `
Counting from 0, node i listens on 1883+i (MQTT), 8083+i (WebSocket), 8091+i (HTTP), 7946+2i (gossip) and 7947+2i (RPC).
The exit code is 0 after Ctrl-C or SIGTERM, and 1 if a node died or had to be killed. A second Ctrl-C kills the nodes.

Examples:
  npm run cluster -- 3
  npm run cluster -- 5 --data data-cluster --base-port 2883 --set log.level=debug`,
  )
  .parse()

const [nodes] = program.processedArgs as [number]
const { basePort, data, set: settings, keepGoing = false } = program.opts<Flags>()
const folder = data === undefined ? mkdtempSync(join(tmpdir(), 'flockmq-cluster-')) : resolve(data)
const plans = planNodes({ nodes, basePort, data: folder, settings })
/** The API token for readiness checks, if one was passed with `--set`. */
const token = settings.findLast((setting) => setting.startsWith('api.token='))?.slice('api.token='.length) ?? null

const width = plans.at(-1)!.name.length
const print = (text: string) => process.stdout.write(`${''.padEnd(width)} | ${text}\n`)
const running = new Map<string, NodeProcess>()
/** Number of stop signals received. A shutdown for any other reason counts as one. */
let stops = 0
let failed = false

const stopRequested = new Promise<void>((stop) => {
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.on(signal, () => {
      if (++stops > 1) for (const node of running.values()) node.kill('SIGKILL')
      stop()
    })
  }
  // A SIGTERM sent to npm does not reach this process, so also stop when the parent process exits.
  const parent = process.ppid
  setInterval(() => process.ppid !== parent && stop(), POLL_MS).unref()
})
// Ignore EPIPE: the process that reads the logs may exit before the nodes have stopped.
process.stdout.on('error', () => {})
// Kill any remaining nodes when this process exits, so that none is orphaned.
process.on('exit', () => {
  for (const node of running.values()) node.kill('SIGKILL')
})

process.exitCode = await run()
if (data === undefined) rmSync(folder, { recursive: true, force: true })

async function run(): Promise<number> {
  const startedMs = performance.now()
  let endOne: () => void = () => {}
  const oneDied = new Promise<void>((resolve) => {
    endOne = resolve
  })
  plans.forEach((plan, i) => {
    const prefix = styleText(COLORS[i % COLORS.length]!, plan.name.padEnd(width), { stream: process.stdout })
    const node = new NodeProcess(plan, (line) => process.stdout.write(`${prefix} | ${line}\n`))
    running.set(plan.name, node)
    void node.ended.then((end) => {
      running.delete(plan.name)
      if (stops === 0) died(end)
      else failed ||= end.failed
      if (stops === 0 && (!keepGoing || running.size === 0)) endOne()
    })
  })
  void announceWhenReady(startedMs)
  await Promise.race([stopRequested, oneDied])
  await stopAll()
  return failed ? 1 : 0
}

function died({ name, how }: Ended): void {
  failed = true
  print(`${name} ended (${how})${keepGoing && running.size > 0 ? '; the other nodes keep running' : ''}`)
}

async function announceWhenReady(startedMs: number): Promise<void> {
  for (let ready = false; !ready; ) {
    await delay(POLL_MS)
    if (stops > 0 || running.size === 0) return
    const results = await Promise.all([...running.values()].map((node) => node.isReady(running.size, token)))
    ready = results.every(Boolean)
  }
  const seconds = ((performance.now() - startedMs) / 1_000).toFixed(1)
  print(`ready: ${running.size} nodes in ${seconds} s, state in ${folder}`)
  for (const line of howToConnect(plans)) print(line)
}

/** Stops the nodes one at a time in reverse order, so that the seed node stops last. */
async function stopAll(): Promise<void> {
  stops = Math.max(stops, 1)
  for (const node of [...running.values()].reverse()) {
    print(`stopping ${node.plan.name}`)
    node.kill('SIGTERM')
    await node.ended
  }
}

function integer(min: number, max: number): (text: string) => number {
  return (text) => {
    const value = Number(text)
    if (Number.isInteger(value) && value >= min && value <= max) return value
    throw new InvalidArgumentError(`It must be an integer from ${min} to ${max}.`)
  }
}

function port(): (text: string) => number {
  return integer(1, BASE_PORT_MAX)
}
