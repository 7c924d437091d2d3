import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { LONG } from './files.ts'
import { isLong, LISTED, pathOf, stageByImports, stageOf, testFiles } from './stages.ts'

const node = (...args: string[]) => promisify(execFile)(process.execPath, args)

/** Returns the files that Vitest would run with these arguments, each as `[stage] path`. */
async function listed(...args: string[]): Promise<string[]> {
  const command = ['node_modules/vitest/vitest.mjs', 'list', '--filesOnly', '--config', 'test/vitest.config.ts']
  return (await node(...command, ...args)).stdout.trim().split('\n').sort()
}

const withStages = (paths: string[]) => paths.map((path) => `[${stageOf(path)}] ${path}`).sort()

test('every listed file exists, and has one stage', () => {
  const staged = Object.values(LISTED).flat()
  expect([...staged, ...LONG].filter((name) => !existsSync(pathOf(name)))).toEqual([])
  expect(staged.filter((name, at) => staged.indexOf(name) !== at)).toEqual([])
})

test.each([
  ['modules/domain/topic', 'quick'],
  ['simulation/world/delivery', 'simulations'],
  ['faults/cluster/leases', 'processes'],
  ['modules/cluster/underlay/shell/forming', 'processes'],
  ['modules/node/embedded/broker', 'processes'],
])('the imports of %s put it in the stage %s', (name, stage) => {
  expect(stageByImports(pathOf(name))).toBe(stage)
})

test('a full run has every file once, and CI has all but the long ones', async () => {
  expect(await listed()).toEqual(withStages(testFiles()))
  expect(await listed('--mode=ci')).toEqual(withStages(testFiles().filter((path) => !isLong(path))))
})

test('`npm test` runs a file that is named on the command line, even a long one', async () => {
  const path = pathOf(LONG[0]!)
  expect(await listed('--mode=quick', '--reporter', 'dot', path)).toEqual(withStages([path]))
})

test('an unknown subject is an error that lists the known ones', async () => {
  await expect(node('test/suite/all.js', 'kafka', 'kafak')).rejects.toMatchObject({
    code: 2,
    stderr: expect.stringMatching(/^Unknown subject "kafak".* arm64, .* inbox, kafka, /),
  })
})
