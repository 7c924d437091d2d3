import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { NODE_FLAGS } from '../../deploy/node-flags.ts'
import { NODE_ON_WINDOWS } from '../../deploy/package/launcher.ts'

test.each([
  ['package.json', '"start": "\\"build/flockmq\\" start"'],
  ['deploy/systemd/flockmq.service', 'ExecStart=/opt/flockmq/build/main.js start'],
  ['deploy/docker/Dockerfile', 'ENTRYPOINT ["/opt/flockmq/build/main.js"]'],
])('%s starts a node through the launcher, which sets the heap flags', (path, command) => {
  expect(readFileSync(path, 'utf8')).toContain(command)
})

test('the launcher for Windows has the flags of a large host', () => {
  expect(NODE_ON_WINDOWS).toBe(`node ${NODE_FLAGS.join(' ')}`)
})
