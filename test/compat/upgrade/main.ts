/** `npm run upgrade-test`: a rolling upgrade from the previous release to the current build, under load. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Command, Option } from 'commander'
import { until } from '../../support/wait.ts'
import { Installation } from '../installation.ts'
import { obtainRelease, RELEASES } from '../release.ts'
import { Cluster, NODES } from './cluster.ts'
import { Workload } from './workload.ts'

const PREVIOUS = RELEASES.at(-1)!
const VIOLATIONS_SHOWN = 30

const options = new Command('npm run upgrade-test --')
  .description('Upgrade three nodes of the previous release to the current build, one at a time, under load.')
  .option('--from <dir>', 'use the built release in this directory, instead of building it from git')
  .addOption(new Option('--engine <name>', 'storage engine').choices(['auto', 'rocksdb', 'lmdb']).default('auto'))
  .option('--kill', 'stop each node with SIGKILL instead of SIGTERM')
  .option('--hold', 'hold the feature gates, and roll a node back after the last one is upgraded')
  .addOption(new Option('--direct', 'roll no node back').conflicts('hold'))
  .parse()
  .opts<{ from?: string; engine: string; kill?: boolean; hold?: boolean; direct?: boolean }>()

const report = (text: string) => console.log(`${(performance.now() / 1000).toFixed(0).padStart(4)} s  ${text}`)

async function upgrade(release: Installation, cluster: Cluster, workload: Workload): Promise<string[]> {
  const current = new Installation('.')
  await Promise.all(NODES.map((node) => cluster.start(node, release)))
  await cluster.healthy()
  await workload.start()
  await workload.exercise()
  report(`Three nodes of ${options.from ?? PREVIOUS} are under load`)

  const found: string[] = []
  if (options.hold) await cluster.nodes[0]!.call('PUT', '/gates/hold')
  // The second node goes back once: that must work until the last node is upgraded.
  for (const [node, build] of [
    [0, current],
    [1, current],
    ...(options.direct
      ? []
      : ([
          [1, release],
          [1, current],
        ] as const)),
    [2, current],
    ...(options.hold
      ? ([
          [0, release],
          [0, current],
        ] as const)
      : []),
  ] as const) {
    await workload.beforeStop(node)
    await cluster.stop(node, options.kill ? 'SIGKILL' : 'SIGTERM')
    // After a crash, the current build must close the database once before an older release can open it.
    if (options.kill && build === release)
      await current.run(['check', '--prepare-downgrade', cluster.nodes[node]!.data])
    await cluster.start(node, build)
    await cluster.healthy()
    await workload.exercise()
    for (const { feature, open, lacking } of await cluster.gates(node)) {
      if (open && lacking.length > 0) found.push(`The gate ${feature} is open, but ${lacking} cannot use it`)
    }
    report(`n${node + 1} ${build === current ? 'upgraded' : 'rolled back'}: ${workload.summary()}`)
  }

  if (options.hold) {
    if ((await cluster.gates(0)).every(({ open }) => open)) found.push('All gates have opened although they are held')
    await cluster.nodes[0]!.call('DELETE', '/gates/hold')
  }
  for (const node of NODES) {
    await until(`all feature gates are open on n${node + 1}`, async () =>
      (await cluster.gates(node)).every(({ open }) => open),
    )
  }
  report(`All feature gates are open: ${(await cluster.gates(0)).map(({ feature }) => feature).join(', ')}`)
  await workload.exercise()
  found.push(...(await workload.finish()))
  workload.stop()
  for (const node of NODES) {
    await cluster.stop(node, options.kill ? 'SIGKILL' : 'SIGTERM')
    const { code, stdout, stderr } = await current.run(['check', cluster.nodes[node]!.data])
    if (code !== 0) found.push(`flockmq check failed on n${node + 1}: ${stdout}${stderr}`)
  }
  return found
}

const scratch = mkdtempSync(join(tmpdir(), 'flockmq-upgrade-'))
// The offline subscriber's queue must hold the whole run, also on a slow machine.
const cluster = new Cluster({ engine: options.engine, set: ['tenants.default.queueMessagesMax=1000000'] })
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void cluster.end().then(() => process.exit(1)))
let failures: string[]
try {
  const release = obtainRelease(PREVIOUS, options.from, scratch, { types: false })
  await cluster.addPeers(NODES.length)
  const workload = new Workload(cluster.mqttPorts)
  failures = await upgrade(release, cluster, workload).finally(() => workload.stop())
  report(workload.summary())
} catch (error) {
  failures = [(error as Error).message]
}
await (failures.length === 0 ? cluster.end() : cluster.endAndKeep())
rmSync(scratch, { recursive: true, force: true })
if (failures.length === 0) {
  console.log('PASSED: no acknowledged message was lost or reordered, and no QoS 2 message was duplicated')
} else {
  console.error(failures.slice(0, VIOLATIONS_SHOWN).join('\n'))
  console.error(`FAILED with ${failures.length} problem(s). Logs and data directories are in ${cluster.directory}`)
  process.exitCode = 1
}
