import type { MqttParts } from '../../mqtt/index.ts'
import type { RangeNode } from '../../runtime/range-node.ts'

/** Returns the MQTT server's view of whether this node has the cluster's settings yet. */
export function mqttMetadata(ranges: RangeNode): NonNullable<MqttParts['metadata']> {
  return {
    get missing() {
      return ranges.metadata.missing
    },
    // A restore or a suspension may have begun while the node was down.
    arrival: () => ranges.catchUp(),
    current: ranges.currentMetadata,
  }
}
