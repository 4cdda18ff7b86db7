//! `host-runner lesson`: checks lessons for the practice pool.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use practice::lesson::{
    CheckReport, FileContent, GoalResult, GoalStatus, LessonFile, LessonSource, MistakeKind, check,
};
use serde::Serialize;

use super::formatting::sanitize_line;
use super::{CommandError, TextFileError, print, text_file};
use crate::args::LessonCommand;

/// Only bounds reading. The format has a lower limit, which it reports as a mistake.
const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Serialize)]
struct CheckedFile {
    lesson_file: String,
    translation_file: Option<String>,
    #[serde(flatten)]
    report: CheckReport,
}

pub(super) fn run(command: &LessonCommand) -> Result<ExitCode, CommandError> {
    let LessonCommand::Check(args) = command;
    let files = args.files.iter().map(|path| check_file(path));
    let files = files.collect::<Result<Vec<_>, _>>()?;
    if args.json {
        print(&serde_json::to_string_pretty(&files)?)?;
    } else {
        let lines = files.iter().flat_map(describe).map(|line| sanitize_line(&line));
        print(&lines.collect::<Vec<_>>().join("\n"))?;
    }
    let is_valid = files.iter().all(|file| file.report.mistakes.is_empty());
    Ok(if is_valid {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn check_file(path: &Path) -> Result<CheckedFile, TextFileError> {
    let read = |path: &Path| text_file::read(path, FILE_BYTES_MAX).map(FileContent::Text);
    let source = LessonSource {
        lesson: read(path)?,
        translation: None,
    };
    let report = check(&source);
    let mut mistakes = report.mistakes.iter();
    let is_translation = mistakes.any(|mistake| matches!(mistake.kind, MistakeKind::IsTranslation { .. }));
    let Some(original) = original_path(path).filter(|_| is_translation) else {
        return Ok(CheckedFile {
            lesson_file: path.display().to_string(),
            translation_file: None,
            report,
        });
    };
    Ok(CheckedFile {
        lesson_file: original.display().to_string(),
        translation_file: Some(path.display().to_string()),
        report: check(&LessonSource {
            lesson: read(&original)?,
            translation: Some(source.lesson),
        }),
    })
}

/// Returns `NAME.md` for `NAME.LANGUAGE.md`.
fn original_path(translation: &Path) -> Option<PathBuf> {
    let with_language = translation.with_extension("");
    with_language.extension()?;
    Some(with_language.with_extension(translation.extension()?))
}

fn describe(file: &CheckedFile) -> Vec<String> {
    let report = &file.report;
    let checked = file.translation_file.as_ref().unwrap_or(&file.lesson_file);
    let mistakes = report.mistakes.iter().map(|mistake| {
        let path = match mistake.file {
            LessonFile::Lesson => &file.lesson_file,
            LessonFile::Translation => checked,
        };
        format!("{path}:{}: {}", mistake.line, mistake.message)
    });
    let mut lines: Vec<String> = mistakes.collect();
    if lines.is_empty() {
        lines.push(format!("{checked}: no mistakes"));
    }
    let runs = [
        ("solution", &report.solution),
        ("wrong", &report.wrong),
        ("no action", &report.idle),
    ];
    for (index, goal) in report.lesson.iter().flat_map(|lesson| &lesson.goals).enumerate() {
        let results = runs.iter().filter_map(|(name, replay)| {
            let GoalResult { value, status } = *replay.as_ref()?.evaluation.goals.get(index)?;
            let verdict = if status == GoalStatus::Met {
                "met"
            } else {
                "missed"
            };
            Some(format!("{name} {} ({verdict})", goal.unit.format(value)))
        });
        lines.push(format!(
            "  {}: {}",
            goal.label,
            results.collect::<Vec<_>>().join(", ")
        ));
    }
    lines
}
