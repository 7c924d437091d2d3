import { readdirSync } from 'node:fs'
import { basename } from 'node:path'
import { UsageError } from './options.js'

const files = readdirSync('test', { recursive: true, encoding: 'utf8' })
  .map((name) => `test/${name.replaceAll('\\', '/')}`)
  .filter((path) => path.endsWith('.test.ts'))
/** The folders of test/, and those that its kinds and `modules/features` contain. */
const FOLDER = /^test\/((clients|faults|modules|modules\/features|simulation)\/)?[^/]+$/
const folders = [...new Set(files.flatMap(foldersAbove))].filter((folder) => FOLDER.test(folder))
const named = (...names) => folders.filter((folder) => names.includes(basename(folder))).map((folder) => `${folder}/`)

function foldersAbove(path) {
  return [...path.matchAll(/\//g)].map(({ index }) => path.slice(0, index))
}

/** The parts of paths that each subject selects. A folder's name is a subject too, and selects all folders of that name. */
const SUBJECTS = new Map([
  ...folders.map((folder) => [basename(folder), named(basename(folder))]),
  ['admin', named('features')],
  ['embedded', ['test/modules/node/embedded/']],
  ['kv', named('kv', 'stores')],
  ['salvage', ['test/modules/features/backup/salvage/']],
  ['sim', named('simulator')],
  ['stream', named('stream', 'streams')],
  ['arm64', ['test/deploy/arm64']],
  ['guest', ['test/deploy/guest/']],
  [
    'helm',
    ['test/deploy/helm', 'test/deploy/kubernetes', 'test/deploy/backup-chart', 'test/deploy/runbook-kubernetes'],
  ],
  ['kafka', ['test/modules/connectors/kafka/']],
  ['packaging', ['test/deploy/install', 'test/modules/node/platforms']],
  ['postgres', ['postgres']],
  ['releases', ['test/compat/', 'releases.test.ts', 'test/faults/cluster/upgrade']],
  [
    'sweeps',
    [
      'test/faults/damage/',
      'test/modules/node/mend/',
      'test/modules/kv/engine/damage',
      'test/modules/features/backup/salvage/',
      'test/faults/years/',
      'fuzz',
    ],
  ],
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
