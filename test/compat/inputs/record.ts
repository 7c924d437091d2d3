import { execFileSync } from 'node:child_process'
import { existsSync, mkdtempSync, symlinkSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { gzipSync } from 'node:zlib'
import { fixtureOf, isFirst, type Release } from '../release.ts'
import { generateInputs } from './generate.ts'
import { REFUSED, Readers, type Source } from './readers.ts'

/** Each release has only some of these. */
const MODULES = [
  'config/index',
  'cli/program',
  'base/io/postgres',
  'postgres-client/postgres',
  'mqtt/subscriptions/stream-requests',
]

/** Compiles a release's source from git history, with today's libraries, and records every generated input that it accepts. */
export async function recordInputs(release: Release, scratch: string): Promise<void> {
  const root = mkdtempSync(`${scratch}/`)
  execFileSync('git', ['archive', '--output', `${root}.tar`, release, 'src', 'proto', 'package.json', 'tsconfig.json'])
  execFileSync('tar', ['-xf', `${root}.tar`, '-C', root])
  symlinkSync(resolve('node_modules'), join(root, 'node_modules'))
  const output = ['--noEmit', 'false', '--rootDir', join(root, 'src'), '--outDir', join(root, 'build')]
  execFileSync('node_modules/.bin/tsc', ['-p', root, '--noCheck', ...output], { stdio: 'inherit' })
  const source = {} as Source
  for (const name of MODULES) {
    const file = join(root, isFirst(release) ? 'build/node' : 'build', `${name}.js`)
    if (existsSync(file)) Object.assign(source, await import(pathToFileURL(file).href))
  }
  const readers = new Readers(source, root)
  const lines: string[] = []
  for (const input of generateInputs(readers.program)) {
    const meaning = await readers.read(input)
    if (meaning !== REFUSED) lines.push(JSON.stringify([...input, meaning]))
  }
  writeFileSync(fixtureOf(release, 'inputs.jsonl.gz'), gzipSync(lines.join('\n')))
}
