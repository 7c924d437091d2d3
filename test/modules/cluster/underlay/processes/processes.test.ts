import { expect, test } from 'vitest'
import { freePorts } from '../../../../support/free-ports.ts'
import { until } from '../../../../support/wait.ts'
import { at } from '../shell/real-cluster.ts'
import { ProcessCluster, type ProcessHost } from './process-host.ts'

/** Set MEASURE=20 to repeat the timed steps that often and print the results. */
const REPEAT = Number(process.env.MEASURE ?? 1)
const report = (text: string) => process.env.MEASURE !== undefined && process.stdout.write(`${text}\n`)

async function using(run: (cluster: ProcessCluster) => Promise<void>): Promise<void> {
  const cluster = new ProcessCluster()
  try {
    await run(cluster)
  } finally {
    await cluster.end()
  }
}

async function star(cluster: ProcessCluster, count: number): Promise<void> {
  const [seed] = await freePorts(1)
  cluster.add({ port: seed })
  for (let i = 1; i < count; i++) cluster.add({ seeds: [at(seed!)] })
  for (const host of cluster.hosts) host.start()
}

test('nine processes form a cluster, and handle a kill, a stall and a clean restart', async () => {
  await using(async (cluster) => {
    const begin = performance.now()
    await star(cluster, 9)
    await until('nine in one cluster', () => cluster.whole)
    report(`nine processes: ${Math.round(performance.now() - begin)} ms from the first spawn`)
    const [, still, killed, paused] = cluster.hosts as [ProcessHost, ProcessHost, ProcessHost, ProcessHost]
    still.signal('SIGUSR2')
    await killed.kill()
    const others = () => cluster.hosts.filter((host) => host.up)
    const killedMs = performance.now()
    await until('known dead', () => others().every((host) => host.sees(killed) === 'dead'))
    report(`killed: ${Math.round(performance.now() - killedMs)} ms`)
    // Despite its 3 s stall, it declares only the killed node dead.
    expect(still.notices).toContain('stalled')
    const blamed = still.notices.filter((notice) => notice.startsWith('dead') && notice.endsWith(`by ${still.id}`))
    expect(blamed.filter((notice) => !notice.startsWith(`dead ${killed.id} `))).toEqual([])
    paused.signal('SIGTERM')
    await until('it pauses', () => others().every((host) => host === paused || host.sees(paused) === 'dead'))
    // Wait for the notice, which can lag behind the view. Some nodes may have declared it dead before its announcement
    // arrived.
    const sawCleanStop = (host: ProcessHost) => host.notices.includes(`dead ${paused.id} by ${paused.id}`)
    await until('its own announcement has arrived', () => others().some(sawCleanStop))
    await paused.kill()
    paused.start()
    await until('it is back', () => cluster.whole)
  })
})

test.runIf(REPEAT > 1)('a process killed among 5', { timeout: 900_000 }, async () => {
  await using(async (cluster) => {
    await star(cluster, 5)
    const times: number[] = []
    for (let i = 0; i < REPEAT; i++) {
      await until('all five', () => cluster.whole)
      await new Promise((resolve) => setTimeout(resolve, 3_000 + Math.random() * 1_000))
      const killed = cluster.hosts[1 + (i % 4)]!
      await killed.kill()
      const others = cluster.hosts.filter((host) => host !== killed)
      const killedMs = performance.now()
      await until('known dead', () => others.every((host) => host.sees(killed) === 'dead'))
      times.push(Math.round(performance.now() - killedMs))
      killed.start()
    }
    times.sort((a, b) => a - b)
    report(`killed among 5: median ${times[times.length >> 1]}, worst ${times.at(-1)} of ${times.length}`)
  })
})
