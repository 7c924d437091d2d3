/** Typical telemetry: JSON with repeated field names, a few enumerations, and measurements that differ in every message. */
const SENSORS = ['temperature', 'humidity', 'pressure', 'voltage', 'current', 'vibration']
const UNITS = ['celsius', 'percent', 'hectopascal', 'volt', 'ampere', 'mm/s']

let timeMs = Date.UTC(2026, 0)

/** Fills `payload` with one document of as many readings as fit, and pads it with spaces. */
export function fillJson(payload: Buffer, topic: string): void {
  let text = `{"device":"${topic}","time":"${new Date(timeMs++).toISOString()}","firmware":"2.4.1","readings":[`
  for (let i = 0; ; i++) {
    const kind = i % SENSORS.length
    const value = Math.floor(2_000 + 1_000 * Math.random()) / 100
    const status = Math.random() < 0.95 ? 'ok' : 'warning'
    const reading = `{"sensor":"${SENSORS[kind]}","value":${value},"unit":"${UNITS[kind]}","status":"${status}"}`
    if (text.length + reading.length + 3 > payload.length) break
    text += i === 0 ? reading : `,${reading}`
  }
  payload.fill(' ', payload.write(`${text}]}`, 'latin1'))
}
