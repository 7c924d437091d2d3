import { describe, expect, test } from 'vitest'
import { until } from '../../../../support/wait.ts'
import { at, RealCluster, using } from './real-cluster.ts'

/** The formation cases of the simulation, on real sockets. They mostly wait, so they run concurrently. */
describe.concurrent('forming', () => {
  const star = (ports: number[], i: number) => ({ seeds: i === 0 ? [] : [at(ports[0]!)] })
  const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

  test('all nodes start together with one seed that has no seeds itself', async () => {
    await using(RealCluster.of(5, star), async (cluster) => {
      await cluster.start()
      await until('one cluster', () => cluster.whole)
      expect(cluster.founders).toEqual([cluster.hosts[0]])
    })
  })

  test('nine from one seed, the same list everywhere', async () => {
    await using(
      RealCluster.of(9, (ports) => ({ seeds: [at(ports[0]!)] })),
      async (cluster) => {
        await cluster.start()
        await until('one cluster', () => cluster.whole)
        expect(cluster.founders).toEqual([cluster.hosts[0]])
        expect(cluster.hosts[0]!.lines.join('\n')).toContain('The only seed is this node')
      },
    )
  })

  test('the seed is given by name and starts last', async () => {
    await using(
      RealCluster.of(3, (ports, i) => ({ seeds: i === 0 ? [] : [`localhost:${ports[0]}`] })),
      async (cluster) => {
        for (const host of cluster.hosts.toReversed()) {
          await host.start()
          if (host === cluster.hosts[0]) continue
          await until('the node waits for its seed', () => host.lines.some((line) => line.startsWith('Waiting')))
        }
        await until('one cluster', () => cluster.whole)
        expect(cluster.founders).toEqual([cluster.hosts[0]])
        const [line] = cluster.hosts[1]!.lines.filter((logged) => logged.startsWith('Waiting'))
        expect(line).toContain('never founds a cluster itself')
      },
    )
  })

  test.each([
    [3, 3],
    [3, 5],
    [5, 5],
  ])('%i seeds, %i expected, one after the other: the lowest id founds', async (seeds, count) => {
    const options = (ports: number[]) => ({ seeds: ports.slice(0, seeds).map(at), expect: count })
    await using(RealCluster.of(count, options), async (cluster) => {
      for (const host of cluster.hosts.toReversed()) {
        expect(cluster.founders).toEqual([])
        await host.start()
        await pause(100)
      }
      await until('one cluster', () => cluster.whole)
      expect(cluster.founders).toEqual([cluster.hosts[0]])
    })
  })

  test('two of three expected nodes wait and log how many they see', async () => {
    const options = (ports: number[]) => ({ seeds: ports.map(at), expect: 3 })
    await using(RealCluster.of(3, options), async (cluster) => {
      const [first, second, third] = cluster.hosts
      await Promise.all([first!.start(), second!.start()])
      await until('the node reports it', () => first!.lines.some((line) => line.includes('this node sees 2')))
      await pause(1_500)
      expect(cluster.founders).toEqual([])
      await third!.start()
      await until('one cluster', () => cluster.whole)
    })
  })

  test('a seed that restarts with its data keeps its cluster', async () => {
    await using(
      RealCluster.of(3, (ports) => ({ seeds: [at(ports[0]!)] })),
      async (cluster) => {
        await cluster.start()
        await until('one cluster', () => cluster.whole)
        const [seed, other] = cluster.hosts
        const { id } = other!.node.cluster!
        await seed!.stop()
        await until('the clean stop is known', () => other!.sees(seed!) === 'dead')
        await seed!.start()
        await until('one cluster again', () => cluster.whole)
        expect(seed!.node.cluster!.id).toBe(id)
        expect(seed!.noticesOf('formed')).toHaveLength(1)
        expect(other!.noticesOf('restarted')).toHaveLength(1)
      },
    )
  })

  test.each([
    ['is its own seed', true],
    ['has none', false],
  ])('a seed that %s comes back with an empty disk: it ends up in its old cluster', async (_, own) => {
    const options = (ports: number[], i: number) => ({ seeds: i === 0 && !own ? [] : [at(ports[0]!)] })
    await using(RealCluster.of(3, options), async (cluster) => {
      await cluster.start()
      await until('one cluster', () => cluster.whole)
      const [seed, other] = cluster.hosts
      const { id } = other!.node.cluster!
      await seed!.stop()
      seed!.wipe()
      await seed!.start()
      // If it has no seeds, it is found when the others ping the seed address, every 10 s.
      await until('one cluster again', () => cluster.whole && seed!.node.cluster!.id === id)
    })
  })

  test('nodes that restart without the seed find each other through their saved peers', async () => {
    await using(RealCluster.of(4, star), async (cluster) => {
      await cluster.start()
      await until('one cluster', () => cluster.whole)
      for (const host of cluster.hosts) await host.stop()
      await Promise.all(cluster.hosts.slice(1).map((host) => host.start()))
      await until('one cluster again', () => cluster.whole)
      expect(cluster.founders).toEqual([cluster.hosts[0]])
    })
  })

  test('two multi-node clusters with one name stay separate and log an error', async () => {
    await using(
      RealCluster.of(4, (ports, i) => ({ seeds: i % 2 === 0 ? [] : [at(ports[i - 1]!)] })),
      async (cluster) => {
        await cluster.start()
        const [a, b, c, d] = cluster.hosts
        await until('two clusters', () => a!.sees(b!) === 'alive' && c!.sees(d!) === 'alive')
        await a!.stop()
        a!.options = { ...a!.options, seeds: c!.options.port === undefined ? [] : [at(c!.options.port)] }
        await a!.start()
        await until(
          'both clusters report the refusal',
          () => a!.noticesOf('refused-cluster').length > 0 && c!.noticesOf('refused-cluster').length > 0,
        )
        await until('the restarted node has found its own cluster', () => a!.sees(b!) === 'alive')
        expect(c!.lines.join('\n')).toContain('Another cluster named "test" is at 127.0.0.1')
        expect([a!.sees(b!), c!.sees(d!), a!.sees(c!), c!.sees(a!)]).toEqual(['alive', 'alive', 'unknown', 'unknown'])
      },
    )
  })
})
