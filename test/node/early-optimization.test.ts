import { spawnSync } from 'node:child_process'
import { expect, test } from 'vitest'
import { optimizationFlag } from '../../src/node/early-optimization.ts'

test.each([
  ['20.19.0', [], '--interrupt-budget=8000'],
  ['20.19.0', ['--interrupt-budget-for-feedback-allocation=100'], '--interrupt-budget=8000'],
  ['20.19.0', ['--interrupt_budget=70000'], null],
  ['24.1.0', [], null],
  ['200.0.0', [], null],
])('Node.js %s with the flags %j gets %s', (version, execArgv, flag) => {
  expect(optimizationFlag(version, execArgv)).toBe(flag)
})

test('this version of Node.js accepts its flag', () => {
  const flags = [optimizationFlag(process.versions.node, []) ?? []].flat()
  const { status, stderr } = spawnSync(process.execPath, [...flags, '-e', ''], { encoding: 'utf8' })
  expect({ status, stderr }).toEqual({ status: 0, stderr: '' })
})
