import { assert } from '../../../base/assert.ts'
import { asBuffer, type BinaryReader, type BinaryWriter } from '../../../base/bytes/binary.ts'
import { checked, type Field } from '../../../base/bytes/fields.ts'
import { type Address, isAddress, METADATA_BYTES_MAX, type Metadata } from './member.ts'

/** Maximum length of names and ids on the wire. They are printable ASCII, so characters and bytes are the same. */
export const NAME_BYTES_MAX = 64

export const NAME: Field<string> = { write: writeName, read: (reader) => readName(reader, 1) }
export const NAME_OR_EMPTY: Field<string> = { write: writeName, read: (reader) => readName(reader, 0) }
export const ADDRESS = checked(NAME, (text, reader) => {
  if (!reader.bad && !isAddress(text)) reader.bad = true
}) as Field<Address>
export const METADATA: Field<Metadata> = { write: writeMetadata, read: readMetadata }

/** Writes a printable ASCII name with a one-byte length. Names come from this node, so an invalid one fails an assertion. */
function writeName(writer: BinaryWriter, text: string): void {
  assert(
    text.length <= NAME_BYTES_MAX && isAscii(text),
    `A name on the wire must be at most 64 ASCII characters: "${text}"`,
  )
  writer.text(text)
}

/** Writes a member's metadata as `length u16 | (key | value) ...`, where each string has a u16 length. */
function writeMetadata(writer: BinaryWriter, metadata: Metadata): void {
  const lengthAt = writer.length
  writer.u16(0)
  for (const [key, value] of metadata) {
    writer.text16(key)
    writer.text16(value)
  }
  const length = writer.length - lengthAt - 2
  assert(length <= METADATA_BYTES_MAX, `Metadata must fit into 512 bytes, and has ${length}`)
  writer.patchLength(lengthAt, 2)
}

/** Reads a printable ASCII name of `min` to {@link NAME_BYTES_MAX} characters. Any other name sets `reader.bad`. */
function readName(reader: BinaryReader, min: 0 | 1): string {
  const text = asBuffer(reader.raw(reader.u8())).toString('latin1')
  if (text.length < min || text.length > NAME_BYTES_MAX || !isAscii(text)) reader.bad = true
  return text
}

function readMetadata(reader: BinaryReader): Metadata {
  const metadata = new Map<string, string>()
  const pairs = reader.part(reader.u16())
  if (pairs.left > METADATA_BYTES_MAX) pairs.bad = true
  while (!pairs.done) metadata.set(pairs.text16(), pairs.text16())
  if (pairs.bad) reader.bad = true
  return metadata
}

/** True if the text has only the characters 0x21 to 0x7e, which excludes spaces. */
export function isAscii(text: string): boolean {
  return /^[!-~]*$/.test(text)
}
