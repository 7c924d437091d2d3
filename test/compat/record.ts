/** Regenerates `released/RELEASE` from a build of that release. See README.md. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Command, Option } from 'commander'
import { killNodes } from '../support/node-process.ts'
import { CLOSED_GATES_RELEASES, recordClosedGates } from './clusters/closed-gates.ts'
import { recordKilledCluster } from './clusters/killed.ts'
import { connectorKeys, recordConfigValues, schemaKeys } from './config-keys.ts'
import { ENGINES, recordDataDirectory } from './data-directory.ts'
import { type Facts, writeRecordedFacts } from './facts.ts'
import { recordInputs } from './inputs/record.ts'
import type { Installation } from './installation.ts'
import { recordLogs } from './logs/record.ts'
import { compilePlugin, recordLibraryTypes, recordPluginTypes } from './plugin-types.ts'
import { Probe } from './probe.ts'
import { fixtureOf, isFirst, obtainRelease, RELEASES, type Release } from './release.ts'

const PARTS = ['data', 'cluster', 'closed-gates', 'logs', 'interface', 'inputs']
const PROBE_RUNS = 3

async function recordInterface(name: Release, release: Installation, scratch: string): Promise<void> {
  const listed = (file: string, pattern: RegExp) => readFileSync(join(release.root, file), 'utf8').match(pattern)!
  const [events, metrics] = isFirst(name)
    ? ['build/types/plugin/events.d.ts', 'src/node/metrics/README.md']
    : ['build/types/events/catalogue.d.ts', 'docs/reference/metrics.md']
  const eventTypes = listed(events, /(?<=^ {4}readonly ')[\w.-]+(?=':)/gm)
  const documentedMetrics = listed(metrics, /(?<=^\| `)flockmq_\w+/gm)
  const config = await recordConfigValues(release)
  const connectors = connectorKeys(await schemaKeys(release)) ?? []

  // A fact that depends on timing is not part of the interface, so only those of all runs are kept.
  const runs: Facts[] = []
  while (runs.length < PROBE_RUNS) {
    runs.push(await new Probe(release, mkdtempSync(`${scratch}/`), null).run(name, eventTypes))
  }
  const facts: Facts = new Map()
  for (const [subject, all] of [...runs[0]!].sort(([a], [b]) => (a < b ? -1 : 1))) {
    const stable = all.filter((fact) => runs.every((run) => run.get(subject)?.includes(fact)))
    if (stable.length > 0) facts.set(subject, stable)
  }

  const exposed = facts.get('metrics exposed')!.map((fact) => fact.split(':')[0])
  facts.set(
    'conditional-metrics documented',
    documentedMetrics.filter((name) => !exposed.includes(name)),
  )
  facts.set('events types', eventTypes)
  for (const [key, values] of config) facts.set(`config ${key}`, values)
  for (const [subject, keys] of connectors) facts.set(subject, keys)
  const tenantSettings = [...config.keys()].filter((key) => key.startsWith('tenants.')).map((key) => key.split('.')[2]!)
  for (const [subject, members] of recordPluginTypes(release, tenantSettings)) facts.set(subject, members)
  if (!isFirst(name)) for (const [subject, members] of recordLibraryTypes(release)) facts.set(subject, members)

  const errors = compilePlugin(release, facts, join(scratch, 'plugin'))
  if (errors !== '') throw new Error(`The sample plugin does not compile against the release: ${errors}`)
  writeRecordedFacts(name, facts)
}

const values = new Command('npm run compat:record --')
  .addOption(new Option('--release <commit>', 'the release to record').choices(RELEASES).makeOptionMandatory())
  .option('--from <dir>', 'use the build of that release in this directory (default: build it from git)')
  .addOption(new Option('--only <part>', 'record only this part').choices(PARTS))
  .parse()
  .opts<{ release: Release; from?: string; only?: string }>()
const scratch = mkdtempSync(join(tmpdir(), 'flockmq-record-'))
try {
  const includes = (part: string) => (values.only ?? part) === part
  mkdirSync(fixtureOf(values.release, ''), { recursive: true })
  if (includes('inputs')) await recordInputs(values.release, scratch)
  if (values.only !== 'inputs') {
    const release = obtainRelease(values.release, values.from, scratch, { types: includes('interface') })
    if (includes('interface')) await recordInterface(values.release, release, scratch)
    for (const engine of includes('data') ? ENGINES : [])
      await recordDataDirectory(values.release, release, { engine, data: join(scratch, engine) })
    if (includes('cluster')) await recordKilledCluster(values.release, release)
    if (includes('closed-gates') && values.release === CLOSED_GATES_RELEASES.upgraded)
      await recordClosedGates(obtainRelease(CLOSED_GATES_RELEASES.old, undefined, scratch, { types: false }), release)
    if (includes('logs')) await recordLogs(values.release, release.root)
  }
} finally {
  await killNodes()
  rmSync(scratch, { recursive: true, force: true })
}
