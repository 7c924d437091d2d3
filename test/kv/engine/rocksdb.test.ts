import { engineContract } from './contract.ts'
import { OpeningEngine } from './disk-engine.ts'
import { oldCursors } from './old-cursors.ts'

engineContract('rocksdb', () => new OpeningEngine())
oldCursors('rocksdb', () => new OpeningEngine())
