import { type Message, messageBytes, readMessage, writeMessage } from '../../../src/domain/message.ts'
import { frozen } from '../../support/formats.ts'

const message: Message = {
  topic: 'a/é',
  payload: Buffer.from('hi'),
  qos: 2,
  retain: true,
  properties: Buffer.of(1, 1),
  expirySeconds: 300,
  timestamp: 1_700_000_000_000 * 1_024,
  publisher: 'p1',
}

frozen<Message>(
  'a message on disk and between nodes',
  {
    encode: (value) => {
      const bytes = Buffer.alloc(messageBytes(value))
      writeMessage(bytes, 0, value)
      return bytes
    },
    decode: (bytes) => readMessage(Buffer.from(bytes)),
  },
  {
    whole: [message, '01064318bcfe568000000000012c00040002000000020000612fc3a9703101016869'],
    'that never expires': [
      { ...message, expirySeconds: -1 },
      '01064318bcfe56800000ffffffff00040002000000020000612fc3a9703101016869',
    ],
  },
)
