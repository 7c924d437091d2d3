import { expect, test } from 'vitest'
import { isTooOld } from '../../../src/cluster/oldest-peer.ts'
import { version } from '../../../src/process/version.ts'

test.each(['', 'unknown', '0.1.0', '0.7.0+1a2b3c4d', '0.7.12'])('version "%s" is too old', (text) => {
  expect(isTooOld(text)).toBe(true)
})

test.each(['0.8.0', '0.8.0+1a2b3c4d', '0.9.0-rc.1', '0.10.0', '1.0.0', version()])('version %s is not', (text) => {
  expect(isTooOld(text)).toBe(false)
})
