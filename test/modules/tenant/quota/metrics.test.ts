import { expect, test } from 'vitest'
import type { EventBus } from '../../../../src/events/event-bus.ts'
import { Quotas } from '../../../../src/tenant/quota/quotas.ts'
import { defaultSettings } from '../../../../src/tenant/settings.ts'
import type { SettingsSource } from '../../../../src/tenant/settings-source.ts'
import { ManualClock, metricsOf, tenant } from '../../plugin/helpers.ts'

test('the first thousand tenants that exceed a quota get their own label, and the rest share one', () => {
  const clock = new ManualClock()
  const limits = { ...defaultSettings(), connectsPerSecondMax: 1 }
  const settings = { of: () => limits, onChange() {} } as unknown as SettingsSource
  const quotas = new Quotas({ clock, settings, events: { report() {} } as unknown as EventBus })
  quotas.start()
  for (let i = 0; i < 1_100; i++) {
    for (let connect = 0; connect < 5; connect++) quotas.of(tenant(`t${i}`)).rates.connectsPerSecond.take(1)
  }
  clock.advance(2_000)
  quotas.stop()
  const figures = metricsOf(quotas)
  expect(new Set(Object.keys(figures).map((series) => series.split(',')[0])).size).toBe(1_001)
  // Each tenant's three other limited resources start at 0.
  expect(Object.values(figures).filter((seconds) => seconds === 0)).toHaveLength(3_000)
  expect(figures['flockmq_quota_exceeded_seconds_total{tenant=t7,resource=connectsPerSecond}']).toBe(1)
  expect(figures['flockmq_quota_exceeded_seconds_total{tenant=(other),resource=connectsPerSecond}']).toBe(100)
})
