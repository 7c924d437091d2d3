import type { OptionTable } from '../base/options/option.ts'
import { USAGE_DAYS_DEFAULT } from '../tenant/usage/usage-retention.ts'

export const METRICS_OPTIONS = {
  tenantsMax: {
    type: 'integer',
    default: 1_000,
    min: 1,
    max: 100_000,
    unit: 'count',
    sentence: 'Maximum tenants with their own label in the metrics. The rest share the label `(other)`.',
  },
  influx: {
    type: 'group',
    sentence: 'Pushes the metrics of /metrics to InfluxDB, in line protocol.',
    options: {
      url: {
        type: 'string',
        default: null,
        absent: 'nothing is pushed',
        pattern: '^https?://[!-~]{1,1000}$',
        allowed:
          'the URL of the write endpoint, such as http://influx:8086/write?db=flockmq, or for version 2 http://influx:8086/api/v2/write?org=me&bucket=flockmq',
        sentence: 'URL of the InfluxDB write endpoint.',
      },
      token: {
        type: 'secret',
        default: null,
        absent: 'no credentials are sent',
        sentence: 'InfluxDB API token, or `user:password` for version 1.',
      },
      periodSeconds: {
        type: 'integer',
        default: 10,
        min: 1,
        max: 3_600,
        unit: 'seconds',
        sentence: 'Interval between pushes.',
      },
    },
  },
} as const satisfies OptionTable

export const USAGE_OPTIONS = {
  retentionDays: {
    type: 'integer',
    default: USAGE_DAYS_DEFAULT,
    min: 1,
    max: 3_660,
    unit: 'count',
    equalOn: ['dist', 'inbox', 'retain'],
    sentence: 'Number of days before today for which usage is kept.',
  },
  flushSeconds: {
    type: 'integer',
    default: 30,
    min: 1,
    max: 30,
    unit: 'seconds',
    sentence: 'Interval at which this node adds its counts to the stored totals.',
  },
} as const satisfies OptionTable

/** Options of the `$SYS` topics. */
export const SYS_OPTIONS = {
  enabled: {
    type: 'boolean',
    default: false,
    sentence: "Publishes cluster and node statistics under $SYS/broker/, with mosquitto's topic names.",
  },
  periodSeconds: {
    type: 'integer',
    default: 10,
    min: 1,
    max: 3_600,
    unit: 'seconds',
    sentence: 'Interval between updates of the $SYS topics.',
  },
  tenant: {
    type: 'string',
    default: 'default',
    pattern: '^[\\w.:@-]{1,64}$',
    allowed: '1 to 64 letters, digits and _ . : @ -',
    sentence: 'The only tenant whose clients can read the $SYS topics.',
  },
} as const satisfies OptionTable
