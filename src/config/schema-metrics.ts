import type { OptionTable } from '../base/option.ts'

/** Options for pushing metrics. `/metrics` needs no configuration. */
export const METRICS_OPTIONS = {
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
