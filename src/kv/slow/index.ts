export { compare, needsProbes, poorlyLinked } from './comparison.ts'
export { Demotion } from './demotion.ts'
export { BUSY_MIN } from './limits.ts'
export { type Speed, SpeedMeter } from './meter.ts'
export {
  type Cause,
  decodeSpeedReport,
  encodeSpeedReport,
  type Finding,
  type SpeedReport,
  type Stage,
} from './report.ts'
export { StarvedPeers } from './starved-peers.ts'
