/** Compiles plugin code against the types that a build exports as `flockmq/plugin`. */
import { spawnSync } from 'node:child_process'
import { copyFileSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { type Facts, ofKind } from './facts.ts'
import type { Installation } from './installation.ts'

/** Every exported type of the release with its members, read from its declarations. */
export function recordPluginTypes(release: Installation, tenantSettings: readonly string[]): Facts {
  const declarations = readFileSync(join(release.root, 'build/types/plugin/contract.d.ts'), 'utf8')
  const facts: Facts = new Map([['type TenantSettings', [...tenantSettings]]])
  for (const [, name, body] of declarations.matchAll(/^export interface (\w+).*\n([\s\S]*?)^}/gm)) {
    facts.set(`type ${name}`, body!.match(/(?<=^ {4}(readonly )?)\w+(?=\??[:(])/gm)!)
  }
  facts.set('types aliases', declarations.match(/(?<=^export type )\w+/gm)!)
  return facts
}

/** Returns the compiler's errors for `sample-plugin.ts` and for a use of every recorded type, member and event type. */
export function compilePlugin(flockmq: Installation, recorded: Facts, project: string): string {
  const uses = [
    ...recorded.get('types aliases')!.map((name) => `plugin.${name}`),
    ...[...ofKind(recorded, 'type')].flatMap(([name, members]) => members.map((each) => `plugin.${name}['${each}']`)),
  ]
  const source = [
    "import type * as plugin from 'flockmq/plugin'",
    `export type Uses = [\n${uses.join(',\n')}]`,
    `export const types: plugin.BrokerEvent['type'][] = ${JSON.stringify(recorded.get('events types'))}`,
  ]
  mkdirSync(join(project, 'node_modules'), { recursive: true })
  symlinkSync(flockmq.root, join(project, 'node_modules/flockmq'))
  symlinkSync(resolve('node_modules/@types'), join(project, 'node_modules/@types'))
  writeFileSync(join(project, 'recorded.mts'), source.join('\n'))
  copyFileSync('test/compat/sample-plugin.ts', join(project, 'sample-plugin.mts'))
  const compilerOptions = { module: 'nodenext', target: 'es2023', types: ['node'], strict: true, noEmit: true }
  writeFileSync(join(project, 'tsconfig.json'), JSON.stringify({ compilerOptions }))
  const { status, stdout, stderr } = spawnSync('node_modules/.bin/tsc', ['-p', project], { encoding: 'utf8' })
  return status === 0 ? '' : `tsc exited with ${status}: ${stdout}${stderr}`
}
