/** Lists the packages whose code is copied into build/, with their licences. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { OutputChunk } from 'rolldown'
import { fail } from './run.ts'

/** The only packages whose code may be copied into build/, each with its reason. */
const BUNDLED: Record<string, string> = {
  preact: 'Part of the web console, which runs in a browser.',
  uplot: 'Part of the web console, which runs in a browser.',
  '@sinclair/typebox': "Only builds FlockMQ's own schemas and reads no input. Its 250 modules would slow every start.",
}

interface Package {
  name: string
  version: string
  license: string
}

interface BundledPackage extends Package {
  /** The text of its licence files. */
  text: string
}

export function writeNotices(own: Package, chunks: readonly OutputChunk[]): void {
  const packages = packagesIn(chunks)
  writeFileSync('build/THIRD-PARTY-NOTICES.txt', noticesOf(packages))
  writeFileSync('build/sbom.cdx.json', `${JSON.stringify(sbomOf(own, packages), null, 2)}\n`)
}

/** Describes the packages that have code in the output. Fails for one that is not in `BUNDLED`, or has no licence text. */
function packagesIn(chunks: readonly OutputChunk[]): BundledPackage[] {
  const modules = chunks.flatMap(({ moduleIds }) => moduleIds).map((id) => id.replaceAll('\\', '/'))
  const directories = new Set(modules.flatMap((id) => /^[^\0]*\/node_modules\/(?:@[^/]+\/)?[^/]+/.exec(id) ?? []))
  return [...directories].sort().map((directory) => {
    const { name, version, license } = JSON.parse(readFileSync(join(directory, 'package.json'), 'utf8'))
    if (!Object.hasOwn(BUNDLED, name)) fail(`${name} would be bundled: add it to the dependencies in package.json`)
    const text = readdirSync(directory, { withFileTypes: true })
      .filter((entry) => entry.isFile() && /^(licen[cs]e|notice|copying)/i.test(entry.name))
      .map((entry) => readFileSync(join(directory, entry.name), 'utf8').trim())
      .join('\n\n')
    if (text === '') fail(`${name} has no licence file, so it cannot be bundled`)
    return { name, version, license, text }
  })
}

function noticesOf(packages: readonly BundledPackage[]): string {
  const notices = packages.map(
    ({ name, version, license, text }) => `===== ${name} ${version} (${license})\n\n${text}\n`,
  )
  return ['The files in this directory include code from the packages below.\n', ...notices].join('\n')
}

/** A CycloneDX document of the bundled packages. It has no timestamp, so that builds are reproducible. */
function sbomOf(own: Package, packages: readonly Package[]): object {
  const componentOf = (type: string, { name, version, license }: Package) => {
    const purl = `pkg:npm/${name.replace('@', '%40')}@${version}`
    return { type, 'bom-ref': purl, name, version, purl, licenses: [{ license: { id: license } }] }
  }
  const component = componentOf('application', own)
  const components = packages.map((each) => ({
    ...componentOf('library', each),
    properties: [{ name: 'flockmq:bundled-because', value: BUNDLED[each.name] }],
  }))
  const dependencies = [{ ref: component.purl, dependsOn: components.map(({ purl }) => purl) }]
  return { bomFormat: 'CycloneDX', specVersion: '1.5', version: 1, metadata: { component }, components, dependencies }
}
