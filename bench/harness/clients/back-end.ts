import { PUBACK } from '../../../src/loadgen/codec.ts'
import { Link } from '../../../src/loadgen/link.ts'

/** A subscriber that counts and acknowledges QoS 1 messages. */
export class BackEnd extends Link {
  received = 0
  /** Called after each read from the socket. */
  onReceived = (): void => {}

  override onPublish(_head: number, packetId: number): void {
    this.received++
    this.appendAck(PUBACK, packetId)
  }

  protected override onChunkEnd(): void {
    this.flush()
    this.onReceived()
  }
}
