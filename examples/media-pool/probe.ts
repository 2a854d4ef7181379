/** Reads an upload with ffprobe, without decoding it, to find out what it contains. */
import { DAMAGED, fileError } from './failures.ts';
import { Program } from './program.ts';
import { isTruncated } from './truncation.ts';

export interface Upload {
  readonly path: string;
  /** ffmpeg's name for the container. */
  readonly format: string;
  /** The cover of a song is no video. */
  readonly hasVideo: boolean;
  readonly hasSound: boolean;
  /** Measured, because a recording of a browser does not state its length. */
  readonly seconds: number;
}

/** Uploads may be only these, which the page lists: a playlist would make ffmpeg read other files. */
export const INPUT_FLAGS = '-loglevel level+warning -format_whitelist mov,matroska,avi,mpegts,mp3,wav,ogg,flac';

/** @throws a typed error if the file has an unknown format, or if its container is damaged */
export async function probe(path: string, signal: AbortSignal): Promise<Upload> {
  const report = new Report();
  const args = [...INPUT_FLAGS.split(' '), '-of', 'compact', '-show_entries', ENTRIES, path];
  const program = new Program('ffprobe', args, signal);
  for await (const line of program.lines()) report.add(line);
  const { exitCode, log } = program;
  if (exitCode !== 0) throw fileError('The file is damaged, or its format is not supported.');

  const { format, hasVideo, hasSound } = report;
  if (hasBrokenContainer(report, log) || lacksFrames(report, log) || (await isTruncated(path, format))) {
    throw fileError(DAMAGED);
  }
  return { path, format, hasVideo, hasSound, seconds: Math.max(0, report.endSeconds - report.startSeconds) };
}

const ENTRIES = [
  'packet=stream_index,pts_time,dts_time,duration_time',
  'stream=index,codec_type',
  'stream_disposition=attached_pic',
  'format=format_name,duration',
].join(':');

/** Sums up the lines of ffprobe, such as `packet|stream_index=0|pts_time=0.04`. All packets come first. */
class Report {
  format = '';
  hasVideo = false;
  hasSound = false;
  statedSeconds = 0;
  summedSeconds = 0;
  startSeconds = Infinity;
  endSeconds = -Infinity;
  restartsClock = false;
  readonly #lastTimes = new Map<string | undefined, number>();
  readonly #streamsWithPackets = new Set<string | undefined>();

  add(line: string): void {
    const [section, ...pairs] = line.split('|');
    const fields: Fields = Object.fromEntries(pairs.map((pair) => pair.split('=')));
    if (section === 'packet') this.#addPacket(fields);
    if (section === 'stream' && this.#streamsWithPackets.has(fields.index)) {
      this.hasVideo ||= fields.codec_type === 'video' && fields['disposition:attached_pic'] === '0';
      this.hasSound ||= fields.codec_type === 'audio';
    }
    if (section === 'format') {
      this.format = fields.format_name ?? '';
      this.statedSeconds = Number(fields.duration) || 0;
    }
  }

  #addPacket(fields: Fields): void {
    this.#streamsWithPackets.add(fields.stream_index);
    const time = Number(fields.pts_time === 'N/A' ? fields.dts_time : fields.pts_time);
    if (Number.isNaN(time)) return;
    // Frames can be stored out of order, but not by a whole second.
    this.restartsClock ||= time < (this.#lastTimes.get(fields.stream_index) ?? time) - 1;
    this.#lastTimes.set(fields.stream_index, time);
    const duration = Number(fields.duration_time) || 0;
    this.summedSeconds += duration;
    this.startSeconds = Math.min(this.startSeconds, time);
    this.endSeconds = Math.max(this.endSeconds, time + duration);
  }
}

type Fields = Partial<Record<string, string>>;

/** ffprobe reports such damage under the container's name, and still exits with 0. */
function hasBrokenContainer({ format, restartsClock }: Report, log: string[]): boolean {
  // A good file can have a "corrupt" packet too: at the end of a WAV from a pipe or of an MP3, and
  // where two recordings of MPEG-TS were joined.
  if (format === 'wav' || format === 'mp3' || (format === 'mpegts' && restartsClock)) return false;
  return log.some((line) => line.startsWith(`[${format} @`) && CONTAINER_DAMAGE.test(line));
}

/** Other errors can be harmless, such as those about tags. */
const CONTAINER_DAMAGE = /Packet corrupt|partial file|ended prematurely|EBML|exceeds containing|CRC mismatch/;

/** MP3 and FLAC are only rows of frames, so a loss shows only against the length in their header. */
function lacksFrames({ format, statedSeconds, summedSeconds }: Report, log: string[]): boolean {
  if (format !== 'mp3' && format !== 'flac') return false;
  const isGuess = log.some((line) => line.includes('Estimating duration'));
  return !isGuess && summedSeconds < statedSeconds - 0.2;
}
