mod effort;
mod json_patch;
mod merge;
