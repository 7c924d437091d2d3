import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { resolve } from 'node:path'
import { expect, test } from 'vitest'
import { until } from '../../../../support/wait.ts'
import { ProcessCluster } from './process-host.ts'

/**
 * Set NETNS=1 and run as root. Real processes run in network namespaces, connected by a process that drops, delays and
 * partitions. It takes minutes, and the simulation covers the same behaviour.
 */
const RUN = process.env.NETNS !== undefined
const FORWARDER = resolve('test/modules/cluster/underlay/processes/forwarder.py')
const SPACES = 3
const HOSTS = 6

class Network {
  readonly name: string
  readonly #child: ChildProcess
  #answers = 0

  private constructor(name: string) {
    this.name = name
    this.#child = spawn('python3', [FORWARDER, name, String(SPACES)], { stdio: ['pipe', 'pipe', 'inherit'] })
    this.#child.stdout!.on('data', (chunk: Buffer) => {
      this.#answers += chunk.toString().split('\n').length - 1
    })
  }

  static async create(): Promise<Network> {
    const network = new Network(`fmq${process.pid}`)
    await until('the network is there', () => network.#answers === 1)
    return network
  }

  async change(line: string): Promise<void> {
    const before = this.#answers
    this.#child.stdin!.write(`${line}\n`)
    await until(line, () => this.#answers > before)
  }

  async end(): Promise<void> {
    const ended = once(this.#child, 'close')
    this.#child.stdin!.end()
    await ended
  }
}

test.runIf(RUN).each([
  ['a quiet network', []],
  ['20 percent loss', ['loss 20']],
  ['100 ms delay', ['delay 100']],
])('three namespaces heal after a partition, with %s', async (what, lines) => {
  const network = await Network.create()
  const cluster = new ProcessCluster()
  try {
    for (const line of lines) await network.change(line)
    for (let i = 0; i < HOSTS; i++) {
      const space = i % SPACES
      const port = 7_946 + Math.floor(i / SPACES)
      const options = { host: `10.77.0.${space + 1}`, port, seeds: i === 0 ? [] : ['10.77.0.1:7946'], secrets: ['s'] }
      cluster.add(options, ['ip', 'netns', 'exec', `${network.name}${space}`]).start()
    }
    await until('one cluster', () => cluster.whole)
    const clusterId = cluster.hosts[0]!.view.cluster
    const heals: number[] = []
    for (const cut of ['cut 0 1,2', 'cut 0,1 2']) {
      await network.change(cut)
      const [left, right] = cut
        .split(' ')
        .slice(1)
        .map((group) => group.split(',').map(Number)) as [number[], number[]]
      const inSpace = (spaces: number[]) => cluster.hosts.filter((_, i) => spaces.includes(i % SPACES))
      const apart = () =>
        inSpace(left).every((host) =>
          inSpace(right).every((other) => host.sees(other) === 'dead' && other.sees(host) === 'dead'),
        )
      await until('both sides are dead to each other', apart)
      await network.change('join')
      const joinedMs = performance.now()
      await until('whole again', () => cluster.whole)
      heals.push(Math.round(performance.now() - joinedMs))
    }
    process.stdout.write(`${what}: whole ${heals.join(' and ')} ms after the joint\n`)
    expect(new Set(cluster.hosts.map(({ view }) => view.cluster))).toEqual(new Set([clusterId]))
  } finally {
    await cluster.end()
    await network.end()
  }
})
