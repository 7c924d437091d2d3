/** `npm run test:all -- [SUBJECT or PATH]... [Vitest's options]`: the checks, then the tests, including the long ones. */
import { spawnSync } from 'node:child_process'
import { readdirSync } from 'node:fs'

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

function filtersOf(name) {
  if (SUBJECTS.has(name)) return SUBJECTS.get(name)
  const part = name.replaceAll('\\', '/').replace(/:\d+$/, '')
  if (files.some((path) => path.includes(part.replace(/^\.\//, '')) || part.endsWith(path))) return [name]
  console.error(
    `Unknown subject "${name}". Give the path of a test, or one of: ${[...SUBJECTS.keys()].sort().join(', ')}`,
  )
  process.exit(2)
}

function npmRun(...args) {
  const { status } = spawnSync(process.execPath, [process.env.npm_execpath, 'run', ...args], { stdio: 'inherit' })
  if (status !== 0) process.exit(status ?? 1)
}

const args = process.argv.slice(2)
const firstOption = args.findIndex((arg) => arg.startsWith('-'))
const filters = args.splice(0, firstOption < 0 ? args.length : firstOption).flatMap(filtersOf)
npmRun('check')
npmRun('test:run', '--', ...filters, ...args)
