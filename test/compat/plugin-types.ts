/** Compiles code against the types that a build exports as `flockmq/plugin` and `flockmq`. */
import { spawnSync } from 'node:child_process'
import { copyFileSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { type Facts, ofKind } from './facts.ts'
import type { Installation } from './installation.ts'

const declarationsOf = (release: Installation, file: string): string =>
  readFileSync(join(release.root, `build/types/${file}.d.ts`), 'utf8')

/** The members of every exported interface, under the subject `KIND NAME`. */
function interfacesOf(declarations: string, kind: string): [string, string[]][] {
  return [...declarations.matchAll(/^export interface (\w+).*\n([\s\S]*?)^}/gm)].map(([, name, body]) => [
    `${kind} ${name}`,
    body!.match(/(?<=^ {4}(readonly )?)\w+(?=\??[:(])/gm)!,
  ])
}

/** Every exported plugin type of the release with its members, read from its declarations. */
export function recordPluginTypes(release: Installation, tenantSettings: readonly string[]): Facts {
  const declarations = declarationsOf(release, 'plugin/contract')
  const facts: Facts = new Map([['type TenantSettings', [...tenantSettings]], ...interfacesOf(declarations, 'type')])
  for (const [, names, file] of declarations.matchAll(/^export type \{ (.*) \} from '(.*)\.[jt]s'/gm)) {
    const exported = names!.split(', ').map((name) => `type ${name}`)
    for (const [subject, members] of interfacesOf(declarationsOf(release, `plugin/${file}`), 'type')) {
      if (exported.includes(subject)) facts.set(subject, members)
    }
  }
  facts.set('types aliases', declarations.match(/(?<=^export type )\w+/gm)!)
  return facts
}

/** The interfaces of the library entry with their members, and the error codes. */
export function recordLibraryTypes(release: Installation): Facts {
  return new Map([
    ...interfacesOf(declarationsOf(release, 'node/embedded/types'), 'library-type'),
    ['library error-codes', declarationsOf(release, 'base/errors').match(/(?<=^ {4}readonly )[A-Z_]+(?=:)/gm)!],
  ])
}

/** Returns the compiler's errors for the samples and for a use of every recorded type, member, event type and code. */
export function compilePlugin(flockmq: Installation, recorded: Facts, project: string): string {
  const members = (kind: string) =>
    [...ofKind(recorded, kind)].flatMap(([name, all]) => all.map((each) => `${name}['${each}']`))
  const pluginTypes = [...recorded.get('types aliases')!, ...members('type')]
  const source = [
    "import type * as plugin from 'flockmq/plugin'",
    `export type Uses = [\n${pluginTypes.map((type) => `plugin.${type}`).join(',\n')}]`,
    `export const types: plugin.BrokerEvent['type'][] = ${JSON.stringify(recorded.get('events types'))}`,
  ]
  mkdirSync(join(project, 'node_modules'), { recursive: true })
  symlinkSync(flockmq.root, join(project, 'node_modules/flockmq'))
  symlinkSync(resolve('node_modules/@types'), join(project, 'node_modules/@types'))
  const errorCodes = recorded.get('library error-codes')
  if (errorCodes !== undefined) {
    // The library entry also exports the plugin types.
    const libraryTypes = [...pluginTypes, ...members('library-type')]
    source.push(
      "import type * as library from 'flockmq'",
      `export type LibraryUses = [\n${libraryTypes.map((type) => `library.${type}`).join(',\n')}]`,
      `export const codes: library.ErrorCode[] = ${JSON.stringify(errorCodes)}`,
    )
    copyFileSync('test/compat/sample-program.ts', join(project, 'sample-program.mts'))
  }
  writeFileSync(join(project, 'recorded.mts'), source.join('\n'))
  copyFileSync('test/compat/sample-plugin.ts', join(project, 'sample-plugin.mts'))
  const compilerOptions = { module: 'nodenext', target: 'es2023', types: ['node'], strict: true, noEmit: true }
  writeFileSync(join(project, 'tsconfig.json'), JSON.stringify({ compilerOptions }))
  const { status, stdout, stderr } = spawnSync('node_modules/.bin/tsc', ['-p', project], { encoding: 'utf8' })
  return status === 0 ? '' : `tsc exited with ${status}: ${stdout}${stderr}`
}
