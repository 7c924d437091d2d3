/** A week of temperature and humidity, once a minute, for charts in tests, the demo and the benchmark. */
import { DAY_MS, type History, MINUTE_MS, type PastMessage, WEEK_MS } from './history.ts'

const HOUR_MS = 60 * MINUTE_MS
export const SENSOR_TOPICS = ['berlin/hall', 'berlin/lab', 'berlin/office', 'lyon/hall'].map(
  (room) => `site/${room}/state`,
)
const BAD_PAYLOADS = ['{"temp":"error","hum":40}', '{"hum":40}', '{"temp":null,"hum":40}', 'sensor fault']

/** Returns the payload of a sensor at a time: a daily cycle with its peak at 14:00 UTC, slow drift, and noise. */
export function sensorPayload(sensor: number, timeMs: number): string {
  const daily = Math.cos((2 * Math.PI * (timeMs - 14 * HOUR_MS)) / DAY_MS)
  const drift = Math.sin(timeMs / DAY_MS + sensor)
  const noise = (Math.sin((timeMs / MINUTE_MS) * 12.9898 + sensor * 78.233) * 43_758.5453) % 1
  const temp = 19 + 1.5 * (sensor % 4) + 2.5 * daily + 0.8 * drift + 0.3 * noise
  const hum = 48 - 2 * (sensor % 4) - 6 * daily + 3 * drift - noise
  return JSON.stringify({ temp: Math.round(temp * 10) / 10, hum: Math.round(hum) })
}

/** Yields one message a minute for each topic in the week before `endMs`. The topics are spread over the minute. */
export function* everyMinute(topics: readonly string[], endMs: number): Generator<PastMessage> {
  for (let minuteMs = endMs - WEEK_MS; minuteMs < endMs; minuteMs += MINUTE_MS) {
    for (const [sensor, topic] of topics.entries()) {
      const timeMs = minuteMs + Math.floor((sensor * MINUTE_MS) / topics.length)
      yield { timeMs, topic, payload: sensorPayload(sensor, timeMs), clientId: `sensor-${sensor + 1}` }
    }
  }
}

/**
 * Returns the stream `telemetry` with the week before `endMs` on four topics. `site/berlin/hall/state` has a gap of 6 hours
 * that begins 4 days before the end, and 38.5 degrees for 3 minutes, 2 days before the end. In `site/berlin/lab/state`,
 * every 500th message has no valid `temp`.
 */
export function sensorWeek(endMs = Date.now()): History {
  const isWithin = (timeMs: number, daysAgo: number, lengthMs: number) =>
    timeMs >= endMs - daysAgo * DAY_MS && timeMs < endMs - daysAgo * DAY_MS + lengthMs
  function* messages(): Generator<PastMessage> {
    let labCount = 0
    for (const message of everyMinute(SENSOR_TOPICS, endMs)) {
      const isHall = message.topic === SENSOR_TOPICS[0]
      if (isHall && isWithin(message.timeMs, 4, 6 * HOUR_MS)) continue
      if (isHall && isWithin(message.timeMs, 2, 3 * MINUTE_MS)) message.payload = '{"temp":38.5,"hum":22}'
      if (message.topic === SENSOR_TOPICS[1] && ++labCount % 500 === 0)
        message.payload = BAD_PAYLOADS[(labCount / 500) % BAD_PAYLOADS.length]!
      yield message
    }
  }
  return { name: 'telemetry', filters: ['site/#'], messages }
}
