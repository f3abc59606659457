"""study.py create|add|show: a study in optuna's journal storage."""

import sys

import optuna
from optuna.storages import JournalStorage
from optuna.storages.journal import JournalFileBackend

# A record of this size crosses a sector, so a power cut can tear it.
NOTE = "x" * 300


def main(action: str) -> None:
    optuna.logging.set_verbosity(optuna.logging.ERROR)
    storage = JournalStorage(JournalFileBackend("journal.log"))
    if action == "create":
        optuna.create_study(study_name="study", storage=storage)
        return
    study = optuna.load_study(study_name="study", storage=storage)
    if action == "add":
        for _ in range(2):
            value = len(study.trials)
            study.add_trial(optuna.trial.create_trial(value=value, user_attrs={"note": NOTE}))
            print("saved", flush=True)
    else:
        for trial in study.trials:
            print(trial.number, trial.value)


if __name__ == "__main__":
    main(sys.argv[1])
