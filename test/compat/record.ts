/** Regenerates `released/` from a build of the release. See README.md. */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { recordConfigValues } from './config-keys.ts'
import { ENGINES, recordDataDirectory } from './data-directory.ts'
import { type Facts, writeRecordedFacts } from './facts.ts'
import { type Installation, killAll } from './installation.ts'
import { compilePlugin, recordPluginTypes } from './plugin-types.ts'
import { Probe } from './probe.ts'
import { obtainRelease } from './release.ts'

const PROBE_RUNS = 3

async function recordInterface(release: Installation, scratch: string): Promise<void> {
  const listed = (file: string, pattern: RegExp) => readFileSync(join(release.root, file), 'utf8').match(pattern)!
  const eventTypes = listed('build/types/plugin/events.d.ts', /(?<=^ {4}readonly ')[\w.-]+(?=':)/gm)
  const documentedMetrics = listed('src/node/metrics/README.md', /(?<=^\| `)flockmq_\w+/gm)

  // A fact that depends on timing is not part of the interface, so only those of all runs are kept.
  const runs: Facts[] = []
  while (runs.length < PROBE_RUNS) runs.push(await new Probe(release, mkdtempSync(`${scratch}/`), null).run(eventTypes))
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
  const config = await recordConfigValues(release)
  for (const [key, values] of config) facts.set(`config ${key}`, values)
  const tenantSettings = [...config.keys()].filter((key) => key.startsWith('tenants.')).map((key) => key.split('.')[2]!)
  for (const [subject, members] of recordPluginTypes(release, tenantSettings)) facts.set(subject, members)

  const errors = compilePlugin(release, facts, join(scratch, 'plugin'))
  if (errors !== '') throw new Error(`The sample plugin does not compile against the release: ${errors}`)
  writeRecordedFacts(facts)
}

const { values } = parseArgs({ options: { from: { type: 'string' }, only: { type: 'string' } } })
if (![undefined, 'data', 'interface'].includes(values.only)) throw new Error('--only must be "data" or "interface"')
const scratch = mkdtempSync(join(tmpdir(), 'flockmq-record-'))
try {
  const release = obtainRelease(values.from, scratch)
  if (values.only !== 'data') await recordInterface(release, scratch)
  if (values.only !== 'interface') {
    for (const engine of ENGINES) await recordDataDirectory(release, engine, join(scratch, engine))
  }
} finally {
  await killAll()
  rmSync(scratch, { recursive: true, force: true })
}
