import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { NODE_FLAGS } from '../../deploy/node-flags.ts'

test.each([
  'package.json',
  '.build.js',
  'deploy/systemd/flockmq.service',
  'deploy/docker/Dockerfile',
  'docs/deployment.md',
])('%s has the Node.js flags that the benchmarks use', (path) => {
  expect(readFileSync(path, 'utf8').replaceAll('", "', ' ')).toContain(NODE_FLAGS.join(' '))
})
