import { beforeEach, expect, test, vi } from 'vitest'
import { until } from '../../support/wait.ts'
import { ManualClock } from '../plugin/helpers.ts'
import { echo } from './helpers.ts'

const LIBRARY = 'ajv/dist/2020.js'

beforeEach(() => {
  vi.resetModules()
  vi.doUnmock(LIBRARY)
})

test('the validator is preloaded soon after the start, before an upgrade can replace its files', async () => {
  const loaded = vi.fn(() => ({ Ajv2020: class {} }))
  vi.doMock(LIBRARY, loaded)
  const { openTestApi } = await import('./helpers.ts')
  const clock = new ManualClock()
  const api = await openTestApi({ clock })
  expect(loaded).not.toHaveBeenCalled()
  clock.advance(1_000)
  await until(() => expect(loaded).toHaveBeenCalled())
  await api.stop()
})

test('if the validator fails to load, the next request tries again', async () => {
  vi.doMock(LIBRARY, () => {
    throw new Error('Cannot find module')
  })
  const { Validation } = await import('../../../src/api/validation.ts')
  const validation = new Validation(echo({}))
  const request = { params: {}, query: {}, body: null }
  await expect(validation.check(request)).rejects.toThrow()
  vi.doUnmock(LIBRARY)
  await expect(validation.check(request)).resolves.toEqual({ params: {}, query: {}, body: null })
})
