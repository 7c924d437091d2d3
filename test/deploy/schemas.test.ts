/** What cannot run here is held against the schemas of the programs that read it. Each check is shown a mistake, too. */
import { spawnSync } from 'node:child_process'
import { resolve } from 'node:path'
import { validate } from 'dockerfile-utils'
import { afterAll, expect, test } from 'vitest'
import { type Document, manifests, removeWritten, SECRETS, textOf, writtenAs } from './examples.ts'

afterAll(removeWritten)

/** What the compiler says of the manifests as values of the types that are made from Kubernetes' OpenAPI description. */
function mistakesOfManifests(documents: readonly Document[]): string {
  const lines = documents.map((document, i) => {
    const { apiVersion, kind } = document
    const group = apiVersion.includes('/') ? apiVersion.replace('.k8s.io', '') : `core/${apiVersion}`
    const types = JSON.stringify(resolve('node_modules/kubernetes-types', group))
    return `export const document${i}: import(${types}).${kind} = ${JSON.stringify(document, null, 2)}`
  })
  writtenAs('manifests.ts', lines.join('\n'))
  const compilerOptions = { strict: true, noEmit: true, types: [], module: 'preserve' }
  const project = writtenAs('tsconfig.json', JSON.stringify({ compilerOptions, files: ['manifests.ts'] }))
  const tsc = ['node_modules/typescript/bin/tsc', '-p', project]
  const { stdout, stderr } = spawnSync(process.execPath, tsc, { encoding: 'utf8' })
  return stdout + stderr
}

test('the manifests have only fields that Kubernetes knows, and those that it needs', () => {
  const all = manifests()
  expect(mistakesOfManifests([...all.values()])).toBe('')
  all.get('StatefulSet/flockmq').spec.template.spec.containers[0].readinessProbe.periodSecond = 2
  expect(mistakesOfManifests([...all.values()])).toContain('periodSecond')
})

test("the Dockerfile's linter has nothing to say", () => {
  const dockerfile = textOf('docker/Dockerfile')
  expect(validate(dockerfile)).toEqual([])
  expect(validate(dockerfile.replace('--retries', '--retry'))).toHaveLength(1)
})

const hasCompose = spawnSync('docker-compose', ['version']).status === 0

test.skipIf(!hasCompose)('compose accepts its file (skipped without docker-compose)', () => {
  const said = (text: string) => {
    // Debian's is of before the name of a project could be in the file.
    const file = writtenAs('compose.yml', text.replace(/^name: .*$/m, ''))
    const env = { ...process.env, ...SECRETS }
    return spawnSync('docker-compose', ['-f', file, 'config', '-q'], { encoding: 'utf8', env })
  }
  const compose = textOf('docker/compose.yml')
  expect(said(compose)).toMatchObject({ status: 0 })
  expect(said(compose.replace('stop_grace_period', 'stop_grace')).stderr).toContain('stop_grace')
})
