/** Validates the Docker and Kubernetes files against their schemas. Each test also checks that a planted error is caught. */
import { spawnSync } from 'node:child_process'
import { validate } from 'dockerfile-utils'
import { afterAll, expect, test } from 'vitest'
import { manifestErrors, manifests, removeWritten, textOf, writtenAs } from './examples.ts'

afterAll(removeWritten)

test('the manifests have all required fields and no unknown ones', () => {
  const all = manifests()
  expect(manifestErrors([...all.values()])).toBe('')
  all.get('StatefulSet/flockmq').spec.template.spec.containers[0].readinessProbe.periodSecond = 2
  expect(manifestErrors([...all.values()])).toContain('periodSecond')
})

test('the Dockerfile passes its linter', () => {
  const dockerfile = textOf('docker/Dockerfile')
  expect(validate(dockerfile)).toEqual([])
  expect(validate(dockerfile.replace('--retries', '--retry'))).toHaveLength(1)
})

const hasCompose = spawnSync('docker-compose', ['version']).status === 0

test.skipIf(!hasCompose)('compose accepts its file (skipped without docker-compose)', () => {
  const validateCompose = (text: string) => {
    // Debian's docker-compose is too old to support the top-level `name` key.
    const file = writtenAs('compose.yml', text.replace(/^name: .*$/m, ''))
    return spawnSync('docker-compose', ['-f', file, 'config', '-q'], { encoding: 'utf8' })
  }
  const compose = textOf('compose/compose.yml')
  expect(validateCompose(compose)).toMatchObject({ status: 0 })
  expect(validateCompose(compose.replace('stop_grace_period', 'stop_grace')).stderr).toContain('stop_grace')
})
