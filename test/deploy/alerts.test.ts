/** Evaluates the supplied alerts on scrapes of real nodes that share one machine. */
import { copyFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connectAsync } from 'mqtt'
import { describe, expect, onTestFinished, test } from 'vitest'
import { blocksOf } from '../docs/run-page.ts'
import { Authority, type Pem, temporaryDirectory } from '../modules/mqtt/listener/harness.ts'
import { type Fleet, using } from '../support/fleet.ts'
import { freePorts } from '../support/free-ports.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { repeatIfAllowed } from '../support/repeat.ts'
import { hasPrometheus, startPrometheus } from './prometheus.ts'

const sets = (...settings: string[]) => settings.flatMap((setting) => ['--set', setting])
const targetOf = (node: NodeProcess) => new URL(node.api).host

/** Starts three nodes in three zones, which keep their ports when they restart. Each has its own `rpc.tls` files. */
async function startCluster(fleet: Fleet, authority: Authority) {
  const ports = await freePorts(6)
  const seeds = ports.slice(3).map((port) => `127.0.0.1:${port}`)
  const valid = authority.issue('valid', '/CN=node', { days: 90 })
  const files = [0, 1, 2].map((index): Pem => {
    const own = { cert: join(authority.directory, `n${index}.pem`), key: join(authority.directory, `n${index}.key`) }
    install(valid, own)
    const tls = sets(`rpc.tls.cert=${own.cert}`, `rpc.tls.key=${own.key}`, `rpc.tls.ca=${authority.ca.cert}`)
    const place = sets(`api.port=${ports[index]}`, `cluster.port=${ports[index + 3]}`, `node.zone=z${index}`)
    fleet.add([...tls, ...place, ...sets('store.engine=auto', `cluster.seeds=${seeds}`, 'cluster.expect=3')])
    return own
  })
  await Promise.all(fleet.nodes.map((node) => node.start()))
  return { valid, files }
}

function install(from: Pem, to: Pem): void {
  copyFileSync(from.cert, to.cert)
  copyFileSync(from.key, to.key)
}

/** Applies the example rules of the manual, and keeps publishing messages that they refuse and drop. */
async function discardByRules(node: NodeProcess): Promise<() => Promise<void>> {
  const examples = blocksOf(readFileSync('docs/applications/rules.md', 'utf8')).find(({ content }) =>
    content.includes('require:'),
  )!
  const file = join(temporaryDirectory(), 'rules.yml')
  writeFileSync(file, `${examples.content}  - { name: noise, filter: "noise/#", drop: true }\n`)
  await node.runUntilOk('rules', 'apply', file)
  const client = await connectAsync(`mqtt://${node.listener('tcp')}`)
  const timer = setInterval(() => {
    for (let count = 0; count < 50; count++) client.publish('noise/a', '{}').publish('site/a/b/state', '{}')
  }, 250)
  const stop = async () => {
    clearInterval(timer)
    await client.endAsync(true)
  }
  onTestFinished(stop)
  return stop
}

describe.skipIf(!hasPrometheus && !process.env.CI)("alerts (skipped without Debian's prometheus)", () => {
  test('of three nodes stay silent through routine work, and report each fault', () =>
    using(async (fleet) => {
      const authority = new Authority('Cluster', undefined, 90)
      onTestFinished(() => authority.remove())
      const { valid, files } = await startCluster(fleet, authority)
      const [first, second, third] = fleet.nodes as [NodeProcess, NodeProcess, NodeProcess]
      const prometheus = await startPrometheus(fleet.nodes.map(targetOf))
      const tolerant = 'sum(flockmq_cluster_tolerated_zone_failures) == 3'
      await prometheus.shows(tolerant)

      const stopPublishing = await discardByRules(first)
      await first.runUntilOk('streams', 'create', 'meters', '--filter', 'meters/#')
      await first.runUntilOk('backup', temporaryDirectory(), '--keep', '2')
      await second.runUntilOk('drain', /no other node is ready/)
      await prometheus.shows('flockmq_node_draining == 1')
      await prometheus.shows('rate(flockmq_messages_dropped_total{reason="rule-dropped"}[5m]) > 1')
      await prometheus.raisesNothing()
      await stopPublishing()
      await second.runUntilOk('drain', '--cancel')

      install(authority.issue('server', '/CN=node', { days: 90, usage: 'serverAuth' }), files[0]!)
      await prometheus.raises('FlockmqNodeDegraded', 'FlockmqCertificateReloadFailed')
      expect(await first.run('safe-to-stop')).toMatchObject({
        code: 4,
        stdout: expect.stringMatching(/^n1 could not rejoin after a restart\. /),
      })
      install(valid, files[0]!)
      await first.runUntilOk('safe-to-stop')

      await third.kill()
      await Promise.all([first, second].map((node) => node.kill().then(() => node.start())))
      await prometheus.shows('sum(flockmq_cluster_tolerated_node_failures == bool 0) + sum(flockmq_node_ready) == 4')
      await prometheus.raises('FlockmqNodeDown', 'FlockmqNoFailureTolerated', 'FlockmqNoZoneFailureTolerated')

      rmSync(third.data, { recursive: true })
      await third.start()
      await prometheus.shows(tolerant)
      await prometheus.raisesNothing()
    }))

  test('of a single node with workers report a pending restore and a failing schedule', () =>
    using(async (fleet) => {
      const [node] = (await fleet.star(1, sets('store.engine=auto', 'node.workers=2', 'node.awaitRestore=true'))) as [
        NodeProcess,
      ]
      const prometheus = await startPrometheus([targetOf(node)])
      await prometheus.raises('FlockmqNodeDegraded')
      await node.runUntilOk('restore', '--cancel')
      // A scheduled run records its attempt first. This one ends there.
      expect((await repeatIfAllowed(() => node.fetch('POST', '/api/v1/backup/attempt'))).status).toBe(200)
      await prometheus.raises('FlockmqBackupMissing')
      await node.runUntilOk('backup', join(temporaryDirectory(), 'by-hand.backup'))
      await prometheus.shows('flockmq_backup_last_success_timestamp_seconds')
      await prometheus.raisesNothing()
    }))
})
