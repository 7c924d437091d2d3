/**
 * The recorded results. Each batch appends lines of JSON to a file of its own, so the results of several shards are
 * merged by copying them into one directory. A line is `{ path, tree, at, seconds, passed, skipped, failures }`.
 */
import { execFileSync } from 'node:child_process'
import { appendFileSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/**
 * Returns git's id for the files as they are now, with uncommitted changes and new files. In a clean checkout, it equals
 * `git rev-parse HEAD^{tree}`. Returns null outside a git repository.
 */
export function currentTree() {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-index-'))
  const env = { ...process.env, GIT_INDEX_FILE: join(directory, 'index') }
  const git = (...args) => execFileSync('git', args, { env, encoding: 'utf8', stdio: 'pipe' }).trim()
  try {
    git('read-tree', 'HEAD')
    git('add', '--all', '--', '.', ':!*.results.jsonl')
    return git('write-tree')
  } catch {
    return null
  } finally {
    rmSync(directory, { recursive: true })
  }
}

export function newResultsFile(directory) {
  return join(directory, `${crypto.randomUUID()}.results.jsonl`)
}

export function record(file, result) {
  appendFileSync(file, `${JSON.stringify({ at: Date.now(), seconds: 0, passed: 0, skipped: 0, ...result })}\n`)
}

/** Returns a map from each path to its results, oldest first. */
export function readResults(directory) {
  const names = existsSync(directory) ? readdirSync(directory) : []
  const results = names
    .filter((name) => name.endsWith('.results.jsonl'))
    .flatMap((name) => resultsIn(join(directory, name)))
  const byPath = new Map()
  for (const result of results.sort((a, b) => a.at - b.at)) {
    byPath.set(result.path, [...(byPath.get(result.path) ?? []), result])
  }
  return byPath
}

export function resultsIn(file) {
  // A killed run can leave a last line without its end. That test file has no result, and runs again.
  const lines = existsSync(file) ? readFileSync(file, 'utf8').split('\n').slice(0, -1) : []
  return lines.map((line) => JSON.parse(line))
}
