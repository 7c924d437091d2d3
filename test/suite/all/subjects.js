import { readdirSync } from 'node:fs'
import { UsageError } from './options.js'

const files = readdirSync('test', { recursive: true, encoding: 'utf8' })
  .map((name) => `test/${name.replaceAll('\\', '/')}`)
  .filter((path) => path.endsWith('.test.ts'))
const folders = files.flatMap((path) => /^test\/([^/]+)\//.exec(path)?.[1] ?? [])

/** The parts of paths that each subject selects. Every folder of test/ is a subject too. */
const SUBJECTS = new Map([
  ...folders.map((folder) => [folder, [`test/${folder}/`]]),
  ['arm64', ['test/deploy/arm64']],
  ['guest', ['test/deploy/guest/']],
  [
    'helm',
    ['test/deploy/helm', 'test/deploy/kubernetes', 'test/deploy/backup-chart', 'test/deploy/runbook-kubernetes'],
  ],
  ['kafka', ['test/connectors/kafka/']],
  ['packaging', ['test/deploy/install', 'test/node/platforms']],
  ['postgres', ['postgres']],
  ['releases', ['test/compat/', 'releases.test.ts', 'test/cluster/node/upgrade']],
  ['sweeps', ['test/damage/', 'test/node/mend/', 'test/kv/engine/damage', 'test/salvage/', 'test/years/', 'fuzz']],
])

/** Returns Vitest's filters for a subject or a path. */
export function filtersOf(name) {
  if (SUBJECTS.has(name)) return SUBJECTS.get(name)
  const part = name.replaceAll('\\', '/').replace(/:\d+$/, '')
  if (files.some((path) => path.includes(part.replace(/^\.\//, '')) || part.endsWith(path))) return [name]
  throw new UsageError(
    `Unknown subject "${name}". Give the path of a test, or one of: ${[...SUBJECTS.keys()].sort().join(', ')}`,
  )
}
