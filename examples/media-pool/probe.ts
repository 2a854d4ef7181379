/** Reads an upload with ffprobe, without decoding it, to find out what it contains. */
import { DAMAGED, fileError } from './failures.ts';
import { Program } from './program.ts';
import { isTruncated } from './truncation.ts';

export interface Upload {
  readonly path: string;
  /** Whether a frame that cannot be decoded shows that the file is damaged. */
  readonly mustDecodeCleanly: boolean;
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

  const { format, hasVideo, hasSound, seconds } = report;
  if (hasBrokenContainer(report, log) || lacksFrames(report, log) || (await isTruncated(path, format))) {
    throw fileError(DAMAGED);
  }
  return { path, mustDecodeCleanly: mustDecodeCleanly(report), hasVideo, hasSound, seconds };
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
  /** The indexes of the streams whose timestamps skip a frame. */
  readonly streamsWithGaps = new Set<string | undefined>();
  #startSeconds = Infinity;
  #endSeconds = -Infinity;
  readonly #lastDecodingTimes = new Map<string | undefined, number>();
  readonly #streamsWithPackets = new Set<string | undefined>();

  /** The time from the first packet to the end of the last one. */
  get seconds(): number {
    return Math.max(0, this.#endSeconds - this.#startSeconds);
  }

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
    const duration = Number(fields.duration_time) || 0;
    this.summedSeconds += duration;
    this.#startSeconds = Math.min(this.#startSeconds, time);
    this.#endSeconds = Math.max(this.#endSeconds, time + duration);

    // Frames can be shown in another order than they are stored, but they are decoded in that order.
    const decodingTime = Number(fields.dts_time);
    const step = decodingTime - (this.#lastDecodingTimes.get(fields.stream_index) ?? decodingTime);
    if (step > 1.5 * duration) this.streamsWithGaps.add(fields.stream_index);
    this.#lastDecodingTimes.set(fields.stream_index, decodingTime);
  }
}

type Fields = Partial<Record<string, string>>;

/** ffprobe reports such damage under the container's name, and still exits with 0. */
function hasBrokenContainer({ format, streamsWithGaps }: Report, log: string[]): boolean {
  // A good file can have a "corrupt" packet too: at the end of a WAV from a pipe or of an MP3.
  if (format === 'wav' || format === 'mp3') return false;
  // So can MPEG-TS, where segments were joined or a recording was stopped. No frames are missing there.
  if (format === 'mpegts') {
    return [...streamsWithGaps].some((index) =>
      log.some((line) => line.includes(`Packet corrupt (stream = ${index},`)),
    );
  }
  return log.some((line) => line.startsWith(`[${format} @`) && CONTAINER_DAMAGE.test(line));
}

/** Other errors can be harmless, such as those about tags. */
const CONTAINER_DAMAGE = /Packet corrupt|partial file|ended prematurely|EBML|exceeds containing|CRC mismatch/;

/** MP3 and FLAC are only rows of frames, so a loss shows only against their length. */
function lacksFrames({ format, statedSeconds, summedSeconds, seconds }: Report, log: string[]): boolean {
  // A FLAC that was trimmed without encoding still states its former length, but its frames have timestamps.
  if (format === 'flac') return summedSeconds < seconds - TOLERANCE_SECONDS;
  const isGuess = log.some((line) => line.includes('Estimating duration'));
  return format === 'mp3' && !isGuess && summedSeconds < statedSeconds - TOLERANCE_SECONDS;
}

/** Tags in a good MP3 or FLAC cannot be decoded, and neither can the last frame of a recorded broadcast. */
function mustDecodeCleanly({ format, statedSeconds, summedSeconds }: Report): boolean {
  // A FLAC that is too short was trimmed if its last frame is whole, and otherwise cut off.
  if (format === 'flac') return summedSeconds < statedSeconds - TOLERANCE_SECONDS;
  return format !== 'mp3' && format !== 'mpegts';
}

const TOLERANCE_SECONDS = 0.2;
